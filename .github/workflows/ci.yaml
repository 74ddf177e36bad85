# Only calls .ci/run and ./dev, so that everything here also runs on a developer's machine.
name: ci

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  dev:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: debian:12
      # Some tests make network and mount namespaces.
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install -y -q --no-install-recommends ca-certificates git
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}  # The lint looks for the changed files.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with: {go-version: stable, cache: false}
      - uses: actions/setup-node@v4
        with: {node-version: 20}
      - uses: azure/setup-helm@v4
      - if: github.event_name == 'schedule'
        uses: mamba-org/setup-micromamba@v2

      - if: github.event_name != 'schedule'
        run: .ci/run
      - if: github.event_name == 'schedule'
        run: ./dev test long
      - if: github.ref_type == 'tag'
        run: ./dev package
      - if: github.ref_type == 'tag'
        uses: actions/upload-artifact@v4
        with: {name: release, path: build/dist}
