name: Packages for a tag

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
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
      # the group `packages` without `kubernetes`, which needs cgroup v1
      - run: .ci/release packages-tools profile package install drill boot
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: target/checklist
