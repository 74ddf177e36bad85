# The logic lives in scripts so that developers can run it locally. This workflow has never run.
name: ci

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Every change runs .ci/run. The three long tiers also run nightly, for tags and on demand.
  # Each of their parts is a separate job, because a whole tier can exceed the six-hour limit.
  plan:
    runs-on: ubuntu-latest
    outputs:
      parts: ${{ steps.long.outputs.parts || '["ci"]' }}
    steps:
      - uses: actions/checkout@v4
      - id: long
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
        run: |
          parts=$(awk '/^[a-z]/ { print $2 }' tests/tiers.txt | jq -Rnc '["ci", "fresh", inputs]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  test:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.plan.outputs.parts) }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: debian:12
      # Some tests create network and mount namespaces.
      options: --privileged --init
    steps:
      # A release bundles this system's libraries, so they need their security updates.
      - run: apt-get update && apt-get upgrade -y -q && apt-get install -y -q --no-install-recommends bzip2 ca-certificates git
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}  # The upgrade tests read earlier releases from the history.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-node@v4
        with: {node-version: 26}
      - uses: actions/setup-java@v4
        with: {distribution: temurin, java-version: 25}
      - uses: stCarolas/setup-maven@v5
        with: {maven-version: 3.10.3}
      # setup-python's builds are for Ubuntu. uv installs the release in .python-version, and ./dev installs CMake.
      - uses: astral-sh/setup-uv@v6
      - run: uv python install --default && uv python dir --bin >>"$GITHUB_PATH"
      - uses: azure/setup-helm@v4
      - uses: mamba-org/setup-micromamba@v2

      - if: matrix.part == 'ci'
        run: .ci/run
      - if: matrix.part != 'ci'
        run: ./dev test ${{ matrix.part }}
      - if: matrix.part == 'ci' && github.ref_type == 'tag'
        run: ./dev package && ./dev docs
      - if: matrix.part == 'ci' && github.ref_type == 'tag'
        uses: actions/upload-artifact@v4
        with: {name: release, path: build/dist}
      - if: matrix.part == 'ci' && github.ref_type == 'tag'
        uses: actions/upload-pages-artifact@v3
        with: {path: build/site}

  publish:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-latest
    permissions: {contents: write, packages: write, id-token: write}  # cosign signs with the workflow's identity.
    env:
      GH_TOKEN: ${{ github.token }}
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {name: release, path: dist}
      - uses: sigstore/cosign-installer@v4.0.0
      - run: |
          skopeo login "${REGISTRY:?set this repository variable; see packaging/README.md}" \
            --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          cosign login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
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
