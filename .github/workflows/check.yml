# Runs README's tests, the linters and a check for macOS for each change. release.yml calls it before it publishes.
name: check

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: actions/cache@v4
        with:
          key: check-${{ hashFiles('rust-toolchain.toml', 'Cargo.toml', 'Cargo.lock') }}
          path: |
            ~/.cargo/registry
            target/debug
      - name: Run README's tests, clippy, rustdoc and rustfmt
        run: .ci/run build tests long clippy docs fmt
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: target/ci/*.log

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo check --locked
      # macOS is untested, so a failure here does not hold up a release for Linux.
      - name: Try the demo
        run: cargo run --locked -- demo --exit
        continue-on-error: true
        timeout-minutes: 30

  book:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Build the manual, and check its links
        run: .ci/run book

  scripts:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The history tells .ci/lint which scripts are older than it.
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Lint the scripts
        run: .ci/run lint
      - name: Lint the dashboard
        run: ui/check.sh source
      - name: Lint the JavaScript client
        working-directory: sdk/js
        run: |
          npm ci
          npm run lint
      - name: Lint the Python client
        working-directory: sdk/python
        run: |
          pip install --no-deps -r requirements.txt
          ruff check
          ruff format --check
          mypy src ../../examples/{plugins,training} ../../benches/python
