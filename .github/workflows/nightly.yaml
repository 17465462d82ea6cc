# Runs what is too long for each commit: every night, on request, and before a release.
name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.targets }}
    strategy:
      fail-fast: false
      matrix:
        targets: [test-slow test-long, lint-minimal semver test-upgrade, test-redis test-kotlin, e2e-full]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      CARGO_INCREMENTAL: 0
      CARGO_PROFILE_DEV_DEBUG: false
      TARGETS: ${{ matrix.targets }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the released commits
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      # Kubernetes and the full disks need root.
      - shell: bash
        run: |
          read -ra targets <<<"$TARGETS"
          sudo --preserve-env env "PATH=$PATH" make --keep-going bootstrap "${targets[@]}" 2>&1 | tee "$RUNNER_TEMP/log"
      - name: Fail if Kubernetes could not start
        run: |
          ! grep '^e2e: left out' "$RUNNER_TEMP/log"
