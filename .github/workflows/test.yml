# Runs .ci/run for each pull request, and for each push to main.
#
# This workflow has not run yet. See docs/internals/testing.md.
name: test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    uses: ./.github/workflows/steps.yml
    with:
      steps: all
