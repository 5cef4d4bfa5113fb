# Runs each job of .ci/run on a machine of its own, and two checks that need the internet.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  # Advisories appear without a change here.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "names=$(.ci/run --list | jq -cRn '[inputs]')" >>"$GITHUB_OUTPUT"

  job:
    needs: list
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.list.outputs.names) }}
    steps:
      # `make test-examples` needs the commit of the last release.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      # Lints, rustdoc's JSON and the counts of instructions depend on the compiler.
      - name: Install Rust
        run: |
          rustup toolchain install 1.100.1 --target wasm32-unknown-unknown --component clippy,rustfmt
          rustup default 1.100.1
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Allow the namespaces in which tests mount disks and cut networks
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run "$JOB"
        env:
          JOB: ${{ matrix.name }}

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: cargo install --locked cargo-audit
      - run: cargo audit
