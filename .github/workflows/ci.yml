name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      release:
        description: Run the nightly job, without the experimental ports
        type: boolean
        required: true
  schedule:
    - cron: "17 3 * * *"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # The nightly job includes both parts of `.ci/run`.
        part: ${{ fromJSON((github.event_name == 'schedule' || inputs.release) && '["nightly"]' || '["tests", "lints"]') }}
    container:
      image: rust:1.95-bookworm
      # The tests create network namespaces and use io_uring and ptrace.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The nightly job builds earlier releases from the history.
          fetch-depth: ${{ matrix.part == 'nightly' && '0' || '1' }}
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup component add clippy rustfmt && apt-get update && apt-get install -y python3-pip
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - if: matrix.part != 'nightly'
        run: .ci/run ${{ matrix.part }}
      - if: matrix.part == 'nightly'
        run: .ci/nightly
        env:
          LINUX_ONLY: ${{ inputs.release && '1' || '' }}

  ports:
    if: ${{ !inputs.release }}
    strategy:
      fail-fast: false
      matrix:
        runner: [windows-latest, macos-latest, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.95${{ runner.os == 'Windows' && '-x86_64-pc-windows-gnu' || '' }}
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked && cargo test --locked -p almandine-platform -p almandine-lua --tests
      - if: runner.os == 'Windows'
        run: SC=sc.exe .ci/port target/debug/almandine.exe
      - if: runner.os == 'macOS'
        run: .ci/port target/debug/almandine

  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/audit ${{ github.event_name == 'schedule' && 'advisories' || '' }}
