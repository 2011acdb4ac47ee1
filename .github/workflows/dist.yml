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
      - run: rustup default 1.95.0 && rustup component add clippy rustfmt
      - run: .ci/as-root make dist ARCH='x86_64 aarch64 macos'
      - run: >-
          .ci/as-root make test WEFT_PROGRAM="$PWD/target/dist/weft-x86_64"
          T='--test scenarios --run-ignored all -- encrypted devices routes tutorial
          --skip interop:: --skip device_outlives --skip cannot_reach_the_name'
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
