# Shell functions for the scripts that build kho. Sourced, not run.
# shellcheck shell=bash

# shellcheck source=tests/lib/tools.sh
. "$(dirname "${BASH_SOURCE[0]}")/tools.sh"

# Build directories with the same options share ccache's objects, whatever the locale of their builds.
# In depend mode, a miss does not run the preprocessor a second time.
export CCACHE_NOHASHDIR=1 CCACHE_SLOPPINESS=locale CCACHE_DEPEND=1

# Prints how many compilers or tests may run at once: one per core, if each gets 1 GiB. A container
# sees all cores and all memory of its host, so the limits of its cgroup and their parents count too.
job_count() {
    local gib cores controllers group file limit
    gib=$(awk '$1 == "MemTotal:" { print int($2 / 1048576 + 0.5) }' /proc/meminfo) cores=$(nproc)
    while IFS=: read -r _ controllers group; do
        case $controllers in
        '') file=memory.max ;;
        memory) file=memory.limit_in_bytes ;;
        *) continue ;;
        esac
        while true; do
            limit=$(cat "/sys/fs/cgroup/$controllers$group/$file" 2>/dev/null || true)
            if [[ $limit =~ ^[0-9]+$ ]] && ((limit >> 30 < gib)); then gib=$((limit >> 30)); fi
            [ -n "$group" ] || break
            group=${group%/*}
        done
    done </proc/self/cgroup
    echo $((gib < 1 ? 1 : gib < cores ? gib : cores))
}

# Configures and builds kho, with ccache if that is installed. TARGETS may be "" for all.
#   build_verbosely DIRECTORY TARGETS CMAKE-OPTIONS…
build_verbosely() {
    # With relative paths, a copy of the tree can reuse the objects. If the path has a space, ccache
    # leaves the dependencies absolute, so other trees must not share them.
    [[ $KHO_ROOT = *\ * ]] || local -x CCACHE_BASEDIR=$KHO_ROOT

    # CMake cannot change the generator of a directory. Unlike -G, the variable applies only to a new one.
    CMAKE_GENERATOR=Ninja cmake -S "$KHO_ROOT" -B "$1" -DCMAKE_C_COMPILER_LAUNCHER="$(command -v ccache)" "${@:3}" &&
        cmake --build "$1" --parallel "$(job_count)" ${2:+--target $2}
}

# Does the same, and prints the output only on failure.
build_kho() {
    local log
    log=$(mktemp)
    if ! build_verbosely "$@" >"$log" 2>&1; then
        tail -n 60 "$log" >&2
        rm -f "$log"
        return 1
    fi
    rm -f "$log"
}

# Does the same with the tests, and first installs the packages that they need, unless tests/run has.
build_tests() {
    { [ -n "${KHO_PACKAGES_INSTALLED-}" ] || "$KHO_ROOT/tests/lib/install-deps" --sanitizers >&2; } &&
        build_kho "$1" "$2" -DKHO_TESTS=ON "${@:3}"
}
