# The work is in scripts, so that it also runs on a developer's machine. This workflow has never run.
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
        run: ./dev package && ./dev docs
      - if: github.ref_type == 'tag'
        uses: actions/upload-artifact@v4
        with: {name: release, path: build/dist}
      - if: github.ref_type == 'tag'
        uses: actions/upload-pages-artifact@v3
        with: {path: build/site}

  publish:
    if: github.ref_type == 'tag'
    needs: dev
    runs-on: ubuntu-latest
    permissions: {contents: write, packages: write}
    env:
      GH_TOKEN: ${{ github.token }}
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {name: release, path: dist}
      - run: |
          skopeo login "${REGISTRY:?set this variable of the repository; see packaging/README.md}" \
            --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          packaging/publish dist "${GITHUB_REF_NAME#v}" "$REGISTRY/$GITHUB_REPOSITORY"
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag \
            --notes "Read the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."

  site:
    needs: publish
    runs-on: ubuntu-latest
    permissions: {pages: write, id-token: write}
    environment: github-pages
    steps:
      - uses: actions/deploy-pages@v4
