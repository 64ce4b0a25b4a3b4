# The stages of tests/run, which sources this file and sets $tier. The stage NAME is the function
# stage_NAME. It builds what it needs, and fails at its first failed command. A test that cannot run
# prints a line of the form "SKIPPED test: reason".
# shellcheck shell=bash disable=SC2034,SC2154 # tests/run reads STAGES, and sets tier

STAGES='build             quick  the release build with the test programs of the tier
core              quick  unit tests, scenarios, simulator, crash states and fuzz replays
library           quick  the cores do no I/O; the installed library works
system            quick  real processes, and the clients in all languages
format            ci     clang-format, and the static checks of shell, Python, Go and Java
features          ci     the system tests of every feature
newcomer          ci     the quick tier and its lengthy tests, without privileges, in an awkward environment
upgrade           ci     an upgrade from the last release, under load
asan              ci     the unit tests of the node and libkho with ASan and UBSan; in the full tier, all others and the fuzz replays
tsan              ci     the unit tests of threads with ThreadSanitizer; in the full tier, also the system tests
docs              ci     the guides and the reference build into a site without a broken link
abi               ci     the binary interface of libkho is unchanged, and no program needs too new a library
parts             ci     each program loads only its own libraries, and libkho builds alone; in the full tier, so do the others
new-code          ci     clang-tidy, strict mypy, ESLint and ansible-lint on the files that are new since 0.5.0
models            ci     the exhaustive models of the protocol that take seconds
system-long       full   the slow system tests that need the release build
year              full   a cluster and all jobs live through 400 days
asan-system       full   all other system tests with ASan and UBSan
posix             full   the tests of a single node and of TLS on the posix I/O engine
asan-simulator    full   scenarios, simulator and crash states with ASan and UBSan
failures          full   a failure of each allocation site and kind of I/O
models-long       full   the models that take minutes
mutations         full   the tests find every deliberate bug
seeds             full   150 seeds that cover every fault, and 150 new ones
coverage          full   the tests take 95 % of the branches of the critical modules
fuzz              full   each fuzzer for three seconds
tidy              full   clang-tidy on all sources
portable          full   builds with Make and for arm64; libkho with musl and glibc 2.28
oldest            full   both commands of the README, with libraries and tools as old as those of RHEL 9
newest            full   the same with those of Debian testing, and with the Rust coreutils
kernels           full   the kernels of Debian under QEMU, with XFS, ext4, failing disks and a power cut
arm64             full   a cluster on emulated arm64, whose disks then move to x86-64
packages          full   the packages, the wheel, the jar, and the installation guide under systemd
services          full   two services and a nightly job use host relays under systemd
image             full   the container image under podman, with and without its seccomp profile
deployment        full   the Ansible playbooks, on servers with systemd and under load
archive           full   the archive on the oldest glibc, and the playbooks on servers without apt
nas               full   the jobs wait for a real NFS server with root_squash, and work on it
rollout           full   the playbooks upgrade two sites of the last release'

# In a whole tier, these run in this order beside the other stages, at the lowest priority. None may have a deadline on
# the real clock, or change the release build. Those that use only one core come first, so that they do not end the run.
BACKGROUND_STAGES='docs abi parts builds new-code models'

release=$KHO_ROOT/build-release asan=$KHO_ROOT/build-asan tsan=$KHO_ROOT/build-tsan

# With the threshold, ASan overwrites shadow memory instead of mapping it again, which saves 15 %.
export ASAN_OPTIONS=detect_leaks=1:abort_on_error=0:detect_stack_use_after_return=1
ASAN_OPTIONS+=:clear_shadow_mmap_threshold=1000000000
export UBSAN_OPTIONS=print_stacktrace=1:halt_on_error=1

# --- Builds and runners ---------------------------------------------------------------------------

# The quick tier leaves out the lengthy tests, and the warnings of a newer compiler do not fail it. The stage
# newcomer runs it without both concessions.
is_quick_run() { [[ $tier = quick && -z ${KHO_NEWCOMER-} ]]; }

# Only the full tier compiles the cores again, with mutations and with the link-time optimisation of the packages.
build_release() {
    local quick=OFF strict=ON full=OFF
    [ -z "${has_release-}" ] || return 0 # The stage build has passed in this run.
    ! is_quick_run || quick=ON strict=OFF
    [ "$tier" != full ] || full=ON
    build_verbosely "$release" '' -DKHO_TESTS=ON -DCMAKE_BUILD_TYPE=Release -DKHO_QUICK=$quick -DKHO_WERROR=$strict \
        -DKHO_MUTATIONS=$full -DKHO_LTO=$full
}

# Like build_verbosely, but first waits for the same build, if tests/run has started it ahead.
build_locked() {
    mkdir -p "$1"
    {
        flock 9
        build_verbosely "$@"
    } 9>"$1/lock"
}

# Prints the unit tests that CI runs with ASan: those of the node and of libkho, unless they repeat their steps over much data.
asan_unit_tests() {
    find tests/unit/node tests/unit/client/lib -name '*_test.c' -printf '%f\n' | sed 's/\.c$//' |
        grep -vE '^(compaction|compaction_throttle|index|footer_load|census|startup|startup_memory)_test$'
}

# Only the full tier builds the tools, the programs and the simulator with ASan.
build_asan() {
    local targets=''
    [ "$tier" = full ] || targets=$(asan_unit_tests | sed 's/^/unit_/' | xargs)
    build_locked "$asan" "$targets" --preset asan
}

# Only the full tier runs the programs with TSan.
build_tsan() {
    local programs='unit_api_test unit_lanes_test unit_resolver_test unit_completion_queue_test unit_io_engine_test'
    programs+=' unit_queue_backpressure_test unit_queue_fallback_test unit_queue_caller_test unit_shared_loop_test'
    programs+=' unit_tls_handshake_test'
    if [ "$tier" = full ]; then
        programs+=' kho_cli kho-node kho-agent kho-s3 system_load system_queue conformance_driver'
        programs+=' example_service_uv example_service_blocking example_service_epoll'
    fi
    build_locked "$tsan" "$programs" --preset tsan
}

# Huge pages save 20 to 30 % in tests that start a process for each seed or failure.
with_huge_pages() { GLIBC_TUNABLES=glibc.malloc.hugetlb=1 "$@"; }

# run_ctest BUILD OPTION...
run_ctest() {
    with_huge_pages ctest --test-dir "$1" -j "$(job_count)" --output-on-failure --no-tests=error "${@:2}"
    sed -n '/^SKIPPED /p' "$1/Testing/Temporary/LastTest.log"
}

# Prints the test files that use a marker. Each worker of pytest would otherwise compile all files.
files_with_marker() { grep -rlw --include='*_test.py' "mark\.$1" tests; }

# run_pytest BUILD MARKERS [PATH...]
# Real processes often wait, so more tests run at once than there are cores.
run_pytest() {
    local paths=("${@:3}")
    [ $# -gt 2 ] || paths=(tests/bindings tests/system)
    KHO_BIN=$1/bin tests/system/run "${paths[@]}" -v -n 4 --dist loadfile --durations 20 -m "$2"
}

# --- The quick tier -------------------------------------------------------------------------------

stage_build() { build_release; }

stage_core() {
    local others='model|mutation|failure|sites|realtime'
    ! is_quick_run || others+='|lengthy'
    build_release
    run_ctest "$release" -LE "$others"
}

stage_library() {
    build_release
    tests/lib/purity "$release"
    tests/lib/installed "$release"
}

stage_system() {
    local files markers='quick and not slow'
    ! is_quick_run || markers+=' and not lengthy'
    mapfile -t files < <(files_with_marker quick)
    build_release
    run_pytest "$release" "$markers" "${files[@]}"
}

# --- The tier of every change ---------------------------------------------------------------------

# scripts SUFFIX INTERPRETER: prints the files with this suffix, or whose first line names this interpreter.
# Both are regular expressions.
scripts() {
    find .ci include node client bench tests -type f ! -path 'tests/fuzz/*/*' ! -path '*/samples/*' -exec awk \
        -v suffix="[.]($1)\$" -v first="^#!.*$2" 'FILENAME ~ suffix || $0 ~ first { print FILENAME } { nextfile }' {} +
}

stage_format() {
    if command -v clang-format-22 >/dev/null; then
        find include node client bench tests -name '*.[ch]' -print0 |
            xargs -0 -n 100 -P "$(job_count)" clang-format-22 --dry-run -Werror
    else
        echo 'SKIPPED clang-format-22 is not installed, and other versions format differently'
    fi
    scripts 'sh|bash' '[/ ](ba)?sh$' | xargs shellcheck --external-sources
    tests/lib/workflows
    scripts py python | xargs tests/lib/python -m flake8 --jobs "$(job_count)"
    (cd client/bindings/python && "$KHO_ROOT/tests/lib/python" -m mypy --cache-dir "$release/mypy" src)
    local script reason
    export KHO_BINDINGS_BUILD=$release/bindings
    for script in tests/bindings/{go,java}/run; do
        if reason=$($script check); then $script lint; else echo "SKIPPED $script lint: $reason"; fi
    done
}

stage_new_code() {
    build_release
    tests/lib/new-code "$release"
}

stage_docs() {
    build_release
    KHO_BUILD=$release node/dist/build-site
}

stage_abi() {
    build_release
    tests/lib/abi "$release"
    tests/lib/symbols "$release"
}

stage_parts() {
    build_release # It also fills the compiler cache for the partial builds.
    tests/lib/libraries "$release"
    if [ "$tier" = full ]; then tests/lib/parts; else tests/lib/parts library; fi
}

# This is no stage of a tier. It only builds ahead for upgrade, asan and tsan, which report any errors.
stage_builds() {
    tests/upgrade --build
    build_asan
    build_tsan
}

stage_newcomer() {
    build_release # The newcomer's copy only reads the compiler cache, so this build must fill it.
    tests/lib/newcomer
}

stage_features() {
    build_release
    run_pytest "$release" 'not (quick or slow or year)'
}

stage_upgrade() {
    build_release
    if [ "$tier" = full ]; then
        tests/upgrade "$release"
    else
        PYTEST_ADDOPTS="-m 'not slow'" tests/upgrade "$release"
    fi
}

stage_models() {
    build_release
    run_ctest "$release" -L model -LE model-long
}

stage_asan() {
    local selected=(-L 'unit|fuzz')
    [ "$tier" = full ] || selected=(-R "^unit\\.($(asan_unit_tests | paste -sd '|'))\$")
    build_asan
    run_ctest "$asan" "${selected[@]}" -j $(($(job_count) + 1)) # Some of them mostly wait.
}

stage_tsan() {
    local files
    mapfile -t files < <(files_with_marker threads)
    build_tsan
    run_ctest "$tsan" -L threads
    [ "$tier" = full ] || return 0
    run_pytest "$tsan" threads "${files[@]}"
    KHO_IO_ENGINE=posix run_pytest "$tsan" threads "${files[@]}"
}

# --- The full tier --------------------------------------------------------------------------------

stage_system_long() {
    build_release
    run_pytest "$release" 'unsanitized and slow'
}

stage_year() {
    build_release
    KHO_BIN=$release/bin tests/system/run tests/system/year -s
}

stage_asan_system() {
    build_asan
    run_pytest "$asan" 'not unsanitized'
}

stage_posix() {
    build_release
    export KHO_IO_ENGINE=posix
    run_pytest "$release" '' tests/system/node tests/system/security/{attack,node_tls}_test.py
}

stage_asan_simulator() {
    build_asan
    run_ctest "$asan" -L 'scenario|sim|crash'
}

stage_failures() {
    build_asan
    run_ctest "$asan" -L failure
    build_release
    run_ctest "$release" -L sites
}

stage_models_long() {
    build_release
    run_ctest "$release" -L model-long
}

stage_mutations() {
    build_release
    run_ctest "$release" -L mutation
}

stage_seeds() {
    local first=$((1000000 + RANDOM * 32768 + RANDOM))
    build_release
    with_huge_pages "$release/bin/kho-sim" --seeds 1001..1150 --all-classes
    echo "The new seeds are $first..$((first + 149))."
    with_huge_pages "$release/bin/kho-sim" --seeds "$first..$((first + 149))"
}

stage_coverage() { tests/coverage; }

stage_fuzz() { tests/fuzz/run --seconds 3; }

stage_tidy() {
    build_release
    tests/lib/tidy "$release"
}

stage_portable() {
    tests/lib/make-build
    tests/lib/portable
}

stage_oldest() { tests/distribution oldest; }
stage_newest() { tests/distribution newest; }

stage_kernels() {
    build_release
    KHO_BIN=$release/bin tests/system/run tests/system/kernels/on_debian.py
}

stage_arm64() {
    build_release
    KHO_BIN=$release/bin tests/system/run tests/system/kernels/on_arm64.py
}

stage_packages() {
    tests/packages
    build_release
    KHO_BIN=$release/bin tests/system/run tests/bindings/alone_test.py --set "directory=$PWD/build-packages"
}

stage_services() {
    build_release
    tests/services "$release"
}

stage_nas() {
    build_release
    tests/nas "$release"
}

stage_image() { tests/image; }
stage_deployment() { tests/deployment; }
stage_archive() { tests/archive; }
stage_rollout() { tests/rollout; }
