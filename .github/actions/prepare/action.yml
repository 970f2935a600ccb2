name: Prepare
description: Provides micromamba, and keeps the binaries of releases between runs

runs:
  using: composite
  steps:
    # the checkout belongs to another user than the container's
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - uses: actions/cache@v4
      with:
        path: ~/.cache/ringmaster/released
        key: released-${{ github.job }}-${{ hashFiles('.ci/released') }}
