name: nightly
on:
  schedule: [{ cron: "17 1 * * *" }]
  workflow_dispatch:
permissions: { contents: read }
jobs:
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      # The upgrade test builds the last release.
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with: { go-version: "1.26", cache: false }
      - run: .ci/runner --root .ci/full
