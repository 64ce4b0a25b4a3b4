# Shell functions shared by tests/run, tests/fuzz/run and bench/quickstart. Sourced, not run.

# Configures and builds kho, and prints the output only on failure. TARGETS may be "" for all.
#   build_kho DIRECTORY TARGETS CMAKE-OPTIONS…
build_kho() {
    local directory=$1 targets=$2
    shift 2
    local log
    log=$(mktemp)
    if ! { cmake -S "$KHO_ROOT" -B "$directory" -G Ninja "$@" &&
           cmake --build "$directory" ${targets:+--target $targets}; } >"$log" 2>&1; then
        tail -n 60 "$log" >&2
        rm -f "$log"
        return 1
    fi
    rm -f "$log"
}

# Does the same with the tests, and first installs the packages that they need.
build_tests() {
    "$KHO_ROOT/tests/lib/install-deps" --tests >&2 &&
        build_kho "$1" "$2" -DKHO_TESTS=ON "${@:3}"
}
