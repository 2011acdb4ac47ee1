name: Dist
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  dist:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.100.1 && rustup component add clippy rustfmt
      - run: .ci/as-root make dist ARCH='x86_64 aarch64 macos'
      - run: >-
          .ci/as-root make test WEFT_PROGRAM="$PWD/target/dist/weft-x86_64"
          T='--test scenarios --run-ignored all -- encrypted devices routes tutorial
          --skip interop:: --skip device_outlives --skip cannot_reach_the_name'
      - run: .ci/as-root deploy/complete-release.sh "$TAG"
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
  macos:
    needs: dist
    runs-on: macos-latest
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sh install.sh --prefix installed "file://$PWD" && installed/bin/weft context ls
  publish:
    if: github.ref_type == 'tag'
    needs: macos
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes-file CHANGES.md ./*
        env:
          GH_TOKEN: ${{ github.token }}
