# Runs the quick checks, and then .ci/run.
# `cargo xtask lint workflows` checks this file with actionlint, but it has not run on GitHub yet.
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
  # The checks that need no privileges and no daemon, so that a pull request gets a first result soon.
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.95-bookworm
      options: --init
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root read the runner's clone
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: cargo xtask lint fmt paths objects links clippy
      - run: cargo test --workspace --locked --lib

  ci:
    needs: quick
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
      # The versions of Helm and actionlint are those of xtask/src/setup/conda.rs.
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - name: Install actionlint, which Go verifies against its checksum database
        run: GOBIN=/usr/local/bin go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/neighsteer
          key: ci-${{ hashFiles('Cargo.lock', 'xtask/src/setup/*.rs') }}
          restore-keys: ci-
      - run: .ci/run
