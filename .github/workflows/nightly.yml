name: Each night

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    container: rust:1-bookworm
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prepare
      - run: .ci/advisories

  group:
    strategy:
      fail-fast: false
      matrix:
        group: [searches, endurance]
    runs-on: ubuntu-24.04
    # the tests make namespaces and mounts
    container:
      image: rust:1-bookworm
      options: --privileged
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # releases are built from their commits
      - uses: ./.github/actions/prepare
      - run: .ci/release ${{ matrix.group }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.group }}
          path: |
            target/checklist
            target/operator
