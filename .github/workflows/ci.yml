name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  make:
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        target: [check, test]
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.100.1 && rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.target }}
      - run: .ci/as-root .ci/run ${{ matrix.target }}
      # The cache is pruned and saved without root.
      - run: sudo chown -R "$USER" target ~/.cargo
  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: deploy/deny.sh advisories
