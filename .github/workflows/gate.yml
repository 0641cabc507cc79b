# Runs the gate that every change must pass: doc/design/contributing.md.
name: Gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # .ci/run needs root on Debian. Tests create namespaces and mounts, and need an init that collects orphaned processes.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-node@v5
        with: {node-version: 26}
      - uses: actions/setup-python@v6
        with: {python-version: '3.15'}
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: 25}
      # Debian's Maven is too old for the Java SDK.
      - uses: stCarolas/setup-maven@v5
        with: {maven-version: 3.10.3}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none, micromamba-binary-path: /usr/local/bin/micromamba}
      - run: rustup component add clippy rustfmt
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
