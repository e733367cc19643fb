# This workflow has been checked with actionlint but never run, because the authors had no runner.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write # needed to upload the release artifacts

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version-file: .node-version
      - name: Check that the tag matches the package version
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      # The packages contain this binary, and setup-node may have installed it from a mirror.
      - name: Check that Node.js is the official build
        run: |
          version=v$(cat .node-version)
          archive=node-$version-linux-x64
          cd "$RUNNER_TEMP"
          curl --fail --silent --show-error --remote-name-all "https://nodejs.org/dist/$version/"{"$archive.tar.xz",SHASUMS256.txt}
          sha256sum --ignore-missing --check SHASUMS256.txt
          tar -xOf "$archive.tar.xz" "$archive/bin/node" | cmp - "$(command -v node)"
      - name: Install the packaging tools
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends binutils podman python3-setuptools python3-wheel rpm
      - run: npm run release -- --image-base docker.io/library/debian:13-slim
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
      - name: Create the release and upload its artifacts
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" deploy/dist/* --verify-tag --notes 'See CHANGELOG.md for the changes.'
