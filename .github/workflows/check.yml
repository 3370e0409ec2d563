name: check
on:
  push: { branches: [main] }
  pull_request:
  workflow_call:
permissions: { contents: read }
concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  # It also runs on main, because pull requests can restore only their base branch's cache or their own.
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - run: .ci/runner rustc --version
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with: { save-if: "${{ github.ref == 'refs/heads/main' }}" }
      - run: .ci/quick

  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      # The upgrade test builds the last release.
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with: { go-version: "1.27", cache: false }
      - run: .ci/workflows
      # A command that hangs fails before the job's own limit, so that its logs are uploaded.
      - run: .ci/runner --root timeout 165m .ci/run
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: "logs-${{ github.run_attempt }}", path: "${{ runner.temp }}/logs.tar.gz", retention-days: 14 }
