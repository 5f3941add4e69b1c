# Runs the parts of the gate, .ci/run, as parallel jobs. Each week and on request, runs .ci/full.
# `cargo xtask lint workflows` checks this file with actionlint, but it has not run on GitHub yet.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # What a new contributor types first, without root and without xtask.
  cargo:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.95 --profile minimal --no-self-update
      - run: cargo +1.95 test --locked

  ci:
    strategy:
      fail-fast: false
      matrix:
        script: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request')
          && '["run lint", "run unit,doc,pure,kernel", "run lab", "run vm"]' || '["full"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.script == 'full' && 360 || 90 }}
    # .ci/run needs Debian and root. The tests make namespaces and mounts, and load eBPF programs.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Let root read the runner's clone
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install the compiler's components
        # With rust-src, xtask would prefer this compiler to Debian's, and could not compare the committed eBPF objects.
        run: rustup component add clippy rustfmt
      # The versions of Helm and actionlint are those of xtask/src/setup/conda.rs.
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache: false
      - name: Install actionlint, which Go verifies against its checksum database
        run: GOBIN=/usr/local/bin go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
      - uses: actions/cache@v6
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/neighsteer
          key: ci-${{ strategy.job-index }}-${{ hashFiles('Cargo.lock', 'xtask/src/setup/*.rs') }}
          restore-keys: ci-${{ strategy.job-index }}-
      - name: Keep the gate on a copy of Debian experimental with which it has passed
        if: matrix.script == 'run lab' || matrix.script == 'run vm'
        uses: actions/cache@v6
        with:
          path: target/trees/experimental
          key: experimental-${{ strategy.job-index }}-${{ hashFiles('xtask/src/setup/trees.rs') }}
      - run: .ci/${{ matrix.script }}
