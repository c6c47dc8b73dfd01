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
    strategy:
      fail-fast: false
      matrix:
        command: >-
          ${{ fromJSON(github.event_name == 'schedule'
          && '["test --full", "test --platforms"]' || '["test"]') }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade scenarios build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt
      # Ubuntu restricts user namespaces, and the package tests need root.
      - run: sudo -E env "PATH=$PATH" cargo +1.95 xtask ${{ matrix.command }}
