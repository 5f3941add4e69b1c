# Runs .ci/run. `cargo xtask lint workflows` checks this file with actionlint, but it has not run on GitHub yet.
name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # .ci/run needs Debian and root. The tests make namespaces and mounts, and load eBPF programs.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # `lint api` compares the crates with those of the last release.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root read the runner's clone
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install the compiler's components
        # With rust-src, xtask would prefer this compiler to Debian's, and could not compare the committed eBPF objects.
        run: rustup component add clippy rustfmt
      - name: Install micromamba, which fetches Helm and actionlint
        run: |
          curl --fail --location --output /tmp/micromamba.tar.bz2 https://conda.anaconda.org/conda-forge/linux-64/micromamba-2.9.0-0.tar.bz2
          tar -xjf /tmp/micromamba.tar.bz2 -C /usr/local bin/micromamba
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/neighsteer
          key: ci-${{ hashFiles('Cargo.lock', 'xtask/src/setup/*.rs') }}
          restore-keys: ci-
      - run: .ci/run
