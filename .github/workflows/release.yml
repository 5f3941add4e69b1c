# A tag vVERSION publishes the image, the chart, the packages and the plugin: see docs/contributing/releases.md.
# A manual run is a rehearsal: it builds the same files, and publishes nothing.
# `cargo xtask lint workflows` checks this file with actionlint, but it has not run on GitHub yet.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  plugin:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, target: x86_64-unknown-linux-musl }
          - { runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl }
          - { runner: macos-15, target: x86_64-apple-darwin }
          - { runner: macos-15, target: aarch64-apple-darwin }
          - { runner: windows-2025, target: x86_64-pc-windows-msvc }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      CARGO_PROFILE_RELEASE_STRIP: "true"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - if: runner.os == 'Linux'
        run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools
          echo TARGET_CC=musl-gcc >>"$GITHUB_ENV"
      - run: rustup toolchain install 1.95 --profile minimal --no-self-update --target ${{ matrix.target }}
      - run: cargo +1.95 install --locked --path userspace/kubectl --root target/plugin --target ${{ matrix.target }}
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: target/plugin/bin
          if-no-files-found: error

  files:
    needs: plugin
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # A newer Debian can link to a glibc after 2.34, which `cargo xtask release` refuses.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Let root read the runner's clone
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag is the workspace's version
        if: github.event_name == 'push'
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      - uses: actions/download-artifact@v8
        with:
          pattern: "*-*-*"
          path: target/plugins
      - name: Make the release's files
        run: |
          for folder in target/plugins/*; do set -- "$@" --plugin-target "${folder##*/}=$folder"; done
          cargo xtask release --arm64 --image-repository "ghcr.io/${GITHUB_REPOSITORY,,}" "$@"
      - uses: actions/upload-artifact@v7
        with:
          name: files
          path: target/release-files

  # The only job that may write. It compiles nothing, so no dependency's build script gets the token.
  publish:
    needs: files
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: files
          path: files
      - name: Push the image for both architectures
        run: |
          podman login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          podman manifest create release
          for archive in files/*.oci.tar; do podman manifest add release "oci-archive:$archive"; done
          podman manifest push --all release "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
      - name: Push the chart
        run: |
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push files/neighsteer-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Create the release, with the changelog's first section as its text
        run: |
          awk '/^## / { section++; next } section == 1' CHANGELOG.md |
            sed "s|](docs/|]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/|g" >notes.md
          case $GITHUB_REF_NAME in *-*) set -- --prerelease ;; esac
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md "$@" files/*
