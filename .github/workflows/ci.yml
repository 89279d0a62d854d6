# Only calls the project's own commands. It is checked with actionlint, but has not run on GitHub.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    # The tests fetch other programs from Debian, and need root for network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update && apt-get install --yes iproute2 python3-pip xfsprogs
      - if: github.event_name != 'schedule'
        run: .ci/run
      # The full tier runs nightly, and before the packages of a release are made.
      - if: github.event_name == 'schedule' || github.ref_type == 'tag'
        run: cargo xtask test --full
      - run: cargo xtask deny

  package:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-latest
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - run: cargo xtask package
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/package
