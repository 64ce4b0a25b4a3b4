# Runs every stage of tests/run --full each night, and both commands of the README on other systems.
name: Nightly

on:
  schedule:
    - cron: "17 19 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        # Each stage builds what it needs, so stages with the same builds share a job. Divide a job
        # that takes over half of its timeout. tests/lib/workflows checks that each stage is here once.
        include:
          - name: changes
            stages: build core library system format new-code docs abi parts newcomer features upgrade models asan tsan
          - name: slow-tests
            stages: system-long posix
          - name: year
            stages: year
          - name: asan-system
            stages: asan-system
          - name: failures
            stages: asan-simulator failures fuzz
          - name: protocol
            stages: models-long mutations seeds
          - name: analysis
            stages: coverage tidy portable
          - name: distributions
            stages: oldest newest
          - name: virtual-machines
            stages: kernels arm64 nas
          - name: packages
            stages: packages services image archive
          - name: playbooks
            stages: deployment rollout
    runs-on: ubuntu-24.04
    timeout-minutes: 240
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
      - name: Install GCC 16 # The other jobs use Debian's clang 22, as the packages do.
        if: matrix.name == 'changes' || matrix.name == 'analysis'
        run: .github/install-gcc
      - uses: actions/cache@v4
        with:
          path: /var/cache/ccache
          key: nightly-${{ matrix.name }}-${{ github.run_id }}
          restore-keys: nightly-${{ matrix.name }}-
      - name: Run the stages
        run: tests/run --full ${{ matrix.stages }}
      - uses: actions/upload-artifact@v4
        if: failure() || cancelled()
        with:
          name: logs-${{ matrix.name }}
          path: build-logs

  # These containers have the vendors' libraries and most of their tools, but the kernel of the runner.
  readme:
    name: README on ${{ matrix.image }}
    strategy:
      fail-fast: false
      matrix:
        image: ["ubuntu:22.04", "ubuntu:24.04", "almalinux:9"]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: ${{ matrix.image }}
      options: --privileged --init --volume /var/tmp
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - name: Prepare Ubuntu
        if: startsWith(matrix.image, 'ubuntu')
        run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates libc6-dev
      - uses: mamba-org/setup-micromamba@v2
        if: startsWith(matrix.image, 'ubuntu')
        with:
          init-shell: none
      - name: Install GCC 16, and the packages with apt
        if: startsWith(matrix.image, 'ubuntu')
        run: |
          .github/install-gcc
          tests/lib/install-deps --tests
          tests/lib/install-deps --quickstart
      - name: Install the packages with dnf
        if: startsWith(matrix.image, 'almalinux')
        run: |
          dnf install -y dnf-plugins-core epel-release shadow-utils util-linux
          dnf config-manager --set-enabled crb

          # Follow the advice that a user gets. If it is incomplete, the next steps fail.
          for set in --tests --quickstart; do
            advice=$(tests/lib/install-deps "$set" 2>&1) || true
            sed -n 's/^ *sudo dnf install/dnf install -y/p' <<<"$advice" | bash -ex
          done
      - name: Create an ordinary user
        id: user
        run: |
          useradd --create-home tester
          cp -r . /home/tester/kho
          rm -rf /home/tester/kho/build-tools # The user fetches CMake and Python without root.
          chown -R tester: /home/tester/kho
      - name: Run the quickstart
        run: runuser --login tester --command 'cd kho && bench/quickstart'
      - name: Run the quick tests
        if: ${{ !cancelled() && steps.user.outcome == 'success' }}
        run: runuser --login tester --command 'cd kho && tests/run'
      - uses: actions/upload-artifact@v4
        if: failure() || cancelled()
        with:
          name: logs-readme-${{ strategy.job-index }}
          path: /home/tester/kho/build-logs
