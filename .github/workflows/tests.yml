# Runs the stages of tests/run --ci for each change, in parallel jobs. nightly.yml runs the other tests.
name: Tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        # Each stage builds what it needs. tests/lib/workflows checks that each stage is here once.
        include:
          - name: static
            stages: format new-code docs abi parts models
          - name: newcomer
            stages: newcomer
          - name: features
            stages: features
          - name: upgrade
            stages: upgrade
          - name: asan
            stages: asan
          - name: tsan
            stages: tsan
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: debian:12
      # The tests use io_uring, namespaces and loop devices. The volume gives them a real file system.
      options: --privileged --init --volume /dev:/dev --volume /var/tmp
    env:
      CCACHE_DIR: /var/cache/ccache
      CCACHE_MAXSIZE: 500M # A repository may cache 10 GB for all jobs together.
    steps:
      - name: Prepare the container
        run: |
          apt-get update
          apt-get install -y --no-install-recommends bzip2 ca-certificates git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          echo "127.0.0.1 localhost $(hostname)" > /etc/hosts # as on a Debian server
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests/upgrade and tests/lib/new-code need the history
      - uses: ./.github/actions/toolchains
      - uses: actions/cache@v4
        with:
          path: /var/cache/ccache
          key: change-${{ matrix.name }}-${{ github.run_id }}
          restore-keys: change-${{ matrix.name }}-
      - name: Run the stages
        run: .ci/run ${{ matrix.stages }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.name }}
          path: build-logs
