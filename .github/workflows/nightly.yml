name: nightly
on:
  schedule: [{ cron: "17 1 * * *" }]
  workflow_dispatch:
    inputs:
      seed: { description: "The seed of an earlier run, to repeat it", required: false }
permissions: { contents: read }
jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      parts: ${{ steps.plan.outputs.parts }}
      seed: ${{ steps.plan.outputs.seed }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - id: plan
        shell: bash
        env: { SEED: "${{ inputs.seed }}" }
        run: |
          seed=${SEED:-$SRANDOM}
          parts=$(.ci/full --list | jq --compact-output --null-input --raw-input '[inputs | split(" ")[0]]')
          printf 'seed=%s\nparts=%s\n' "$seed" "$parts" >>"$GITHUB_OUTPUT"
          echo "To repeat a part: SWIMLET_SEED=$seed .ci/full PART" | tee --append "$GITHUB_STEP_SUMMARY"

  full:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.plan.outputs.parts) }}
    runs-on: ubuntu-24.04
    # A part takes at most an hour, after it has built what it needs.
    timeout-minutes: 180
    env:
      PART: ${{ matrix.part }}
      SWIMLET_SEED: ${{ needs.plan.outputs.seed }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with: { go-version: "1.27", cache: false }
      # .ci/compat installs older Kubernetes releases with it. Only root could delete what that leaves behind.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with: { init-shell: none, post-cleanup: none }
      # A command that hangs fails before the job's own limit, so that its logs are uploaded.
      - run: .ci/runner --root timeout 165m .ci/full "$PART"
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs-${{ matrix.part }}-${{ github.run_attempt }}
          path: ${{ runner.temp }}/logs.tar.gz
          retention-days: 14

  # Each part starts its own cluster of 5,000 nodes.
  scale:
    strategy:
      fail-fast: false
      matrix:
        flags:
          - --phases idle,one,ten,leases
          - --phases leader,aggregators
          - --phases stall,udp-loss,zone
          - --phases restart
          - --leases slow
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      FLAGS: ${{ matrix.flags }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with: { go-version: "1.27", cache: false }
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with: { init-shell: none, post-cleanup: none }
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq nftables
      - shell: bash
        run: |
          read -ra flags <<<"$FLAGS"
          .ci/runner --root timeout 165m bench/scale "${flags[@]}"
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: scale-${{ strategy.job-index }}-${{ github.run_attempt }}
          path: target/reports
          retention-days: 14
