# This workflow has been checked with actionlint but never run, because the authors had no runner.
name: Dependency audit

on:
  push:
    branches: [main]
  pull_request:
    paths: [package-lock.json]
  # New advisories also affect dependencies that have not changed.
  schedule:
    - cron: "17 5 * * *"

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version-file: .node-version
      - name: Check the dependencies that the packages contain
        run: npm audit --package-lock-only --omit dev
      - name: Check the development tools
        run: npm audit --package-lock-only --audit-level high
