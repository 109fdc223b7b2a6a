name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      release:
        description: Run the nightly steps, without the experimental ports
        type: boolean
        required: true
  schedule:
    - cron: "17 3 * * *"

permissions:
  contents: read

env:
  NIGHTLY: ${{ (github.event_name == 'schedule' || inputs.release) && '1' || '' }}
  LINUX_ONLY: ${{ inputs.release && '1' || '' }}

jobs:
  parts:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      list: ${{ steps.parts.outputs.list }}
    steps:
      - uses: actions/checkout@v4
      - id: parts
        run: |
          parts=$(printf '%s\n' tests lints)
          if [ -n "$NIGHTLY" ]; then
            parts=$(.ci/nightly --list)
          fi
          echo "list=$(jq --raw-input --null-input --compact-output '[inputs]' <<<"$parts")" >>"$GITHUB_OUTPUT"

  test:
    needs: parts
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.list) }}
    container:
      # The jobs rely on nothing in the image but Debian 12 and Rust.
      image: rust:1.100-slim-bookworm
      # The tests create network namespaces and use io_uring and ptrace.
      options: --privileged --init
    steps:
      # The checkout needs git, micromamba's action bzip2, and the cache zstd.
      - name: Install the C compiler and what the actions need
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends gcc libc6-dev git curl ca-certificates bzip2 zstd
      - uses: actions/checkout@v4
        with:
          # This step builds earlier releases from the history.
          fetch-depth: ${{ matrix.part == 'releases' && '0' || '1' }}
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
          micromamba create --yes --quiet --override-channels --channel conda-forge --prefix /opt/python "python=$(cat .python-version)" pip
          ln -s /opt/python/bin/python3 /usr/local/bin/python3
      - name: Install Maven
        run: |
          version=3.10.3
          curl -fsS "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$version/apache-maven-$version-bin.tar.gz" | tar -xz -C /opt
          echo "/opt/apache-maven-$version/bin" >>"$GITHUB_PATH"
      - run: rustup component add clippy rustfmt
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The caches of the nightly steps would push these out of the repository's 10 GB.
      - if: ${{ !env.NIGHTLY }}
        uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - if: ${{ !env.NIGHTLY }}
        run: .ci/run ${{ matrix.part }}
      - if: env.NIGHTLY
        run: .ci/nightly "$(date +%s)" ${{ matrix.part }}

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
