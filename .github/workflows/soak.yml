name: Soak
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "parts=$(deploy/soak.sh list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"
  part:
    needs: list
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v4
        with:
          # Earlier releases are built from their commits.
          fetch-depth: 0
      - run: rustup default 1.100.1 && rustup component add clippy rustfmt
      - run: .ci/as-root make soak PART=${{ matrix.part }}
