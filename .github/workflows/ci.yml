# Runs the parts of .ci/run in three jobs. This workflow has not run on GitHub yet: see "The workflows" in CONTRIBUTING.md.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # tests/tidy/commands.test.ts checks that each part is here once.
        parts:
          - check short slow planted
          - long
          - serial deno node binary gate
    container:
      # .ci/install.sh needs root, and Debian's packages.
      image: node:26-bookworm
      # The tests create namespaces and mounts, and need an init that reaps orphans. They put the upper layers of
      # overlays in /tmp, which therefore cannot be on the container's own overlay.
      options: --privileged --init --volume /tmp --shm-size 2g
    steps:
      - uses: actions/checkout@v6
        with:
          # The tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
          post-cleanup: none
      # Git refuses a repository that belongs to another user.
      - run: chown -R root:root .
      # With this variable, Bun adds annotations to the output that the scripts read.
      - run: env -u GITHUB_ACTIONS .ci/run ${{ matrix.parts }}
