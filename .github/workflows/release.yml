# For a tag such as v0.8.0, builds the archives, packages and images, and attaches them to a draft release with their checksums.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    # Naming the shell turns on pipefail.
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag is the version in Cargo.toml
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

  archive:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    # macOS is only for development, so it does not hold up a release.
    continue-on-error: ${{ startsWith(matrix.runner, 'macos') }}
    steps:
      - uses: actions/checkout@v5
      - if: runner.os == 'Linux'
        uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none}
      - run: rustup toolchain install 1.100 --profile minimal --component llvm-tools
      - run: PATH=$PATH:~/micromamba-bin RUSTUP_TOOLCHAIN=1.100 scripts/release.sh
      - uses: actions/upload-artifact@v6
        with:
          name: archive-${{ matrix.runner }}
          path: target/dist/xcron*

  image:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - run: |
          version=${GITHUB_REF_NAME#v}
          docker build -f scripts/deploy/Dockerfile --build-arg "XCRON_COMMIT=${GITHUB_SHA:0:7}" -t "xcron:$version" .
          docker save "xcron:$version" | gzip >"image-xcron-$version-$(uname -m).tar.gz"
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ matrix.runner }}
          path: image-xcron-*

  draft:
    needs: [archive, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with: {merge-multiple: true}
      - run: sha256sum -- *xcron* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --notes 'See doc/changelog.md.' ./*
        env:
          GH_TOKEN: ${{ github.token }}
