# Runs the stalest long run each night, and commits its entry in the ledger, also if it has failed.
#
# This workflow has not run yet. See docs/internals/testing.md.
name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      steps:
        description: The long runs, separated by spaces
        default: stalest

permissions:
  contents: read

concurrency: nightly

jobs:
  # Runs third-party code, so it cannot write anything.
  test:
    uses: ./.github/workflows/steps.yml
    with:
      steps: ${{ inputs.steps || 'stalest' }}

  record:
    needs: test
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5

      - uses: actions/download-artifact@v5
        with:
          name: ledger
          path: ${{ runner.temp }}/ledger

      - name: Commit the ledger
        run: |
          cp "$RUNNER_TEMP/ledger/long-runs.tsv" tests/
          git diff --quiet && exit
          git config user.name "github-actions[bot]"
          git config user.email "github-actions[bot]@users.noreply.github.com"
          git commit --message "tests: the ledger has the result of the nightly run" tests/long-runs.tsv
          git pull --rebase
          git push
