# SPDX-License-Identifier: GPL-2.0-only
# docs/testing.md describes the tiers.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"

permissions:
  contents: read

jobs:
  xtask:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The packages must be built on Debian 12, and their tests need namespaces and mounts.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    strategy:
      fail-fast: false
      matrix:
        command: >-
          ${{ fromJSON(github.event_name == 'schedule'
          && '["test --full", "test --platforms"]' || '["test"]') }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade scenarios build the last release.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: cargo xtask ${{ matrix.command }}
