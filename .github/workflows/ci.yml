# This workflow has been checked with actionlint but never run, because the authors had no runner.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # Gives a contributor an answer within a few minutes. The tests run without root.
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version-file: .node-version
      - name: Install ShellCheck, and qemu-img for the tests of the disk writer
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends qemu-utils shellcheck
      - run: npm run check
      - run: npm test

  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests use Debian 12's OpenStack packages, and need root to create namespaces, loop devices and FUSE mounts.
    container:
      image: debian:12
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      # Install git first, or the checkout would have no history.
      - name: Install prerequisites
        run: |
          rm -f /etc/dpkg/dpkg.cfg.d/docker
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git iproute2 kmod procps python3 xz-utils
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # a test builds an earlier commit
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version-file: .node-version
      - run: .ci/run
