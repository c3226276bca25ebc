# Publishes a pushed tag. Started by hand, it builds and tries everything, and publishes nothing.
# This workflow has not run on GitHub yet: see "The workflows" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  build:
    # Only Linux x64 compiles its executable ahead of time.
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: npm ci
      - run: npm run findings
      - run: npm run release:stage
      - uses: actions/upload-artifact@v7
        with:
          name: staged
          path: dist/staged
          if-no-files-found: error
          compression-level: 0
          overwrite: true

  try:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: linux-x64, runner: ubuntu-24.04 }
          - { target: linux-arm64, runner: ubuntu-24.04-arm }
          - { target: linux-x64-musl, runner: ubuntu-24.04 }
          - { target: linux-arm64-musl, runner: ubuntu-24.04-arm }
          - { target: darwin-x64, runner: macos-15-intel }
          - { target: darwin-arm64, runner: macos-15 }
          - { target: windows-x64, runner: windows-2025 }
          - { target: windows-arm64, runner: windows-11-arm }
          - { target: image-x64, runner: ubuntu-24.04 }
          - { target: image-arm64, runner: ubuntu-24.04-arm }
          - { target: npm, runner: ubuntu-24.04 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          sparse-checkout: tools/release
          persist-credentials: false
      - if: matrix.target == 'npm'
        uses: actions/setup-node@v6
        with:
          # The oldest that the package supports.
          node-version: "26.0"
      - uses: actions/download-artifact@v8
        with:
          name: staged
          path: dist/staged
      - run: sh tools/release/try.sh ${{ matrix.target }}
      - uses: actions/upload-artifact@v7
        with:
          name: tried-${{ matrix.target }}
          path: dist/staged/tried
          if-no-files-found: error
          overwrite: true

  # The only job with credentials. It installs no dependencies, and runs nothing that was built.
  publish:
    if: github.event_name == 'push'
    needs: [ci, try]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    # Two releases at once could both take themselves for the latest.
    concurrency: publish
    permissions:
      contents: write # the release
      packages: write # the image
      id-token: write # npm's trusted publishing
    steps:
      - uses: actions/checkout@v6
        with:
          sparse-checkout: tools/release
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/download-artifact@v8
        with:
          name: staged
          path: dist/staged
      - uses: actions/download-artifact@v8
        with:
          pattern: tried-*
          merge-multiple: true
          path: dist/staged/tried
      - run: bash tools/release/publish.sh
        env:
          GH_TOKEN: ${{ github.token }}
          GH_CONTAINER_REGISTRY: ${{ vars.GH_CONTAINER_REGISTRY }}
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
          SKIP_NPM: ${{ vars.SKIP_NPM }}
