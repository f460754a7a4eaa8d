# Runs steps of scripts/test on a fresh machine, for test.yml and nightly.yml.
name: steps

on:
  workflow_call:
    inputs:
      steps:
        description: The arguments of .ci/run
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    container:
      image: rust:1.100-bookworm
      # The fault suite creates network namespaces, loop devices and mounts.
      options: --privileged --init --volume /dev:/dev
    env:
      ANNALS_CACHE: /var/cache/annals
      CARGO_INCREMENTAL: "0" # It would not fit into the cache of the repository.
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The ledger of the long runs refers to earlier commits.
          persist-credentials: false

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - name: Install Python
        run: |
          for version in 3.14 3.15; do # The last one becomes python3.
            micromamba create --yes --prefix "/opt/python$version" --channel conda-forge "python=$version"
            echo "/opt/python$version/bin" >>"$GITHUB_PATH"
          done

      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false

      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false

      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25

      # The cache includes the copy of the source with its modification times, so unchanged crates stay built.
      - uses: actions/cache@v4
        with:
          path: /var/cache/annals
          key: annals-${{ hashFiles('**/Cargo.lock') }}-${{ github.sha }}
          restore-keys: annals-${{ hashFiles('**/Cargo.lock') }}-

      - name: Run the steps
        shell: bash
        env:
          STEPS: ${{ inputs.steps }}
        run: |
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
          read -ra steps <<<"$STEPS"
          .ci/run "${steps[@]}"

      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: logs
          path: /var/cache/annals/target/test-logs/*.log

      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ledger
          path: tests/long-runs.tsv
