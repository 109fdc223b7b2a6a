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
      image: rust:1.100-bookworm
      # The tests create network namespaces and use io_uring and ptrace.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The nightly job builds earlier releases from the history.
          fetch-depth: ${{ matrix.part == 'nightly' && '0' || '1' }}
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v2
      # The builds of actions/setup-python are for Ubuntu, and this container is Debian.
      - name: Install Python
        run: |
          install_python() {
            micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "/opt/python$1" "python=$1" pip
            ln -s "/opt/python$1/bin/python$1" "/usr/local/bin/$2"
          }
          install_python "$(cat .python-version)" python3
          if [ "$PART" = nightly ]; then
            version=$(cat tests/data/search/.python-version)
            install_python "$version" "python$version"
          fi
        env:
          PART: ${{ matrix.part }}
      - name: Install Maven
        run: |
          version=3.10.3
          curl -fsS "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$version/apache-maven-$version-bin.tar.gz" | tar -xz -C /opt
          echo "/opt/apache-maven-$version/bin" >>"$GITHUB_PATH"
      - run: rustup component add clippy rustfmt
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
      - run: rustup default 1.100${{ runner.os == 'Windows' && '-x86_64-pc-windows-gnu' || '' }}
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
