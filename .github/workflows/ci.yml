name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        target: [test, test-slow, test-sim, test-fallback]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0   # the tests of released versions load them from the history
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: make ${{ matrix.target }}

  lowest-versions:
    name: beside an application, with the lowest versions
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: make setup
      - run: .venv/bin/python -m pytest tests/package/test_beside_applications.py

  # What a developer needs on a Mac: a broker, the fixtures and the simulator.
  macos:
    runs-on: macos-15
    timeout-minutes: 30
    continue-on-error: true   # until the job has passed once
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: make setup
      - run: >-
          .venv/bin/python -m pytest -m 'not long' -k 'not c_thread'
          tests/testing/test_records.py tests/testing/test_aims.py tests/testing/test_groups.py
          tests/testing/test_plugin.py tests/testing/simulation tests/cli/node/test_testing.py
