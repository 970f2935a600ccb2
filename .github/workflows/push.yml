name: Each push

on: [push, pull_request]

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    # the tests make namespaces and mounts
    container:
      image: rust:1-bookworm
      options: --privileged
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # releases are built from their commits
      - uses: ./.github/actions/prepare
      - uses: actions/cache@v4
        with:
          path: ~/.cache/ringmaster/build
          key: build-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      - run: .ci/run
