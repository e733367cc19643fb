# The authors had no runner: they checked this file with actionlint, but have not run it.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write # to attach the files

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version-file: .node-version
      - name: Compare the tag with the version
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - name: Install the tools for packages
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends binutils podman python3-setuptools python3-wheel rpm
      - run: npm run release -- --image-base docker.io/library/debian:13-slim
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
      - name: Attach the files to a release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" deploy/dist/* --verify-tag --notes 'CHANGELOG.md lists the changes.'
