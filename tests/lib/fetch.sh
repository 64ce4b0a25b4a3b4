# The functions with which install-deps puts what Debian lacks into $tools. Each does nothing if its tool is there
# already, and explains why it has failed. Sourced, not run.
# shellcheck shell=bash disable=SC2154 # install-deps sets here, tools and python

# --- CMake and Python, which need only the system's pip -------------------------------------------

# pip_install DIRECTORY REQUIREMENT
pip_install() {
    rm -rf "$1"
    PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --disable-pip-version-check --only-binary :all: --target "$@"
}

# link_programs PATH...: the paths begin in $tools. The links are relative, so that a copy of $tools works too.
link_programs() {
    mkdir -p "$tools/bin"
    ln -sf "${@/#/../}" "$tools/bin"
}

fetch_cmake() {
    ! has_cmake || return 0
    echo "installing CMake in $tools/bin"
    if ! pip_install "$tools/cmake" cmake==4.4.5; then
        echo "install-deps: pip cannot fetch CMake; let it reach the package index, or put CMake 4.4 or later into PATH" >&2
        return 1
    fi
    link_programs cmake/cmake/data/bin/{cmake,ctest}
}

# conda_install DIRECTORY PACKAGE...: replaces the directory with packages of conda-forge, and leaves none after a failure.
# PyPI has conda's own installer. Its latest release needs Python 3.10, so the Python 3.9 of RHEL 9 gets an earlier one.
conda_install() {
    local status=0
    rm -rf "$1"
    pip_install "$tools/rattler" 'py-rattler<=0.30.2' && PYTHONPATH=$tools/rattler python3 -B "$here/conda_install.py" "$@" ||
        status=1
    rm -rf "$tools/rattler"
    [ $status = 0 ] || rm -rf "$1"
    return $status
}

# Neither Debian nor PyPI has this Python, but conda-forge does.
fetch_interpreter() {
    if [ ! -x "$tools/python/bin/$python" ]; then
        echo "installing $python from conda-forge in $tools/bin"
        if ! conda_install "$tools/python" "python=${python#python}" pip; then
            echo "install-deps: cannot fetch $python; allow access to the package index and to conda-forge, or put $python into PATH" >&2
            return 1
        fi
    fi
    link_programs "python/bin/$python"
}

# --- The tests' libraries and tools ---------------------------------------------------------------

# The copy of requirements.txt marks the environment as complete.
fetch_python() {
    local base environment=$tools/python
    if [ ! -x "$environment/bin/$python" ]; then
        # The real path also works for other users, who may be unable to read a version manager's links.
        base=$("$python" -c 'import os, sys; print(os.path.realpath(sys.executable))')
        "$base" -m venv --clear "$environment"
    fi
    ! cmp -s "$here/requirements.txt" "$environment/requirements.txt" || return 0

    echo "installing the Python packages of tests/lib/requirements.txt in $environment"
    if ! PIP_ROOT_USER_ACTION=ignore "$environment/bin/python" -m pip install --quiet --requirement "$here/requirements.txt"; then
        echo "install-deps: pip cannot fetch the tests' Python packages; let it reach the package index" >&2
        return 1
    fi
    cp "$here/requirements.txt" "$environment"
}

# The tests run the Java client with the JNA that its users get. The file `version` marks that jar as complete.
fetch_jna() {
    local version
    version=$(sed -n '/>jna</{n;s/[^0-9.]//gp}' "$here/../../client/bindings/java/pom.xml")
    [ "$(cat "$tools/jna/version" 2>/dev/null)" != "$version" ] || return 0
    "$here/toolchain" java maven >/dev/null || return 0 # The tests of Java are then skipped, with the reason.

    echo "installing JNA $version in $tools/jna"
    rm -rf "$tools/jna"
    mkdir -p "$tools/jna"
    if ! (cd "$tools/jna" && mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
        -Dartifact="net.java.dev.jna:jna:$version" -Dmdep.stripVersion -DoutputDirectory="$tools/jna"); then
        echo "install-deps: Maven cannot fetch JNA $version; let it reach its repository" >&2
        return 1
    fi
    echo "$version" >"$tools/jna/version"
}

# npm_install DIRECTORY PACKAGE@VERSION...
npm_install() {
    local node
    node=$(node --version 2>/dev/null) || node=v0
    node=${node%%.*}
    if [ "${node#v}" -lt 26 ]; then
        echo 'install-deps: the tests need Node.js 26 or later; put its node and npm into PATH' >&2
        return 1
    fi
    [ "$(cat "$1/npm-packages" 2>/dev/null)" != "${*:2}" ] || return 0
    npm install --prefix "$1" --no-audit --no-fund --ignore-scripts "${@:2}"
    echo "${*:2}" >"$1/npm-packages"
}

fetch_s3_clients() { npm_install "$tools" @aws-sdk/client-s3@3.1204.0 @aws-sdk/lib-storage@3.1204.0 minio@8.0.7; }

# Debian's ESLint cannot parse today's JavaScript.
fetch_eslint() { npm_install "$tools/eslint" eslint@10.18.0 @eslint/js@10.0.1 globals@17.16.0; }

fetch_large_s3_clients() {
    "$tools/python/bin/python" -m pip install --quiet pyspark==4.3.0
}

fetch_gunicorn() { "$tools/python/bin/python" -m pip install --quiet gunicorn==27.0.1; }

fetch_minio() {
    [ ! -x "$tools/minio/bin/minio" ] || [ ! -x "$tools/minio/bin/mc" ] || return 0
    micromamba create --quiet --yes --prefix "$tools/minio" --channel conda-forge minio-server minio-client ||
        echo "install-deps: tests with MinIO will be skipped; install micromamba, or copy minio and mc to $tools/minio/bin" >&2
}

fetch_kubernetes() {
    [ -x "$tools/kubernetes/bin/kube-apiserver" ] || ! command -v micromamba >/dev/null ||
        micromamba create --quiet --yes --prefix "$tools/kubernetes" --channel conda-forge \
            kubernetes-server kubernetes-client etcd
}

fetch_old_glibc() {
    [ -d "$tools/glibc-2.28/x86_64-conda-linux-gnu" ] || ! command -v micromamba >/dev/null ||
        micromamba create --quiet --yes --prefix "$tools/glibc-2.28" --channel conda-forge sysroot_linux-64=2.28
}

# The glibc of RHEL 9, and the first release of OpenSSL 3.
fetch_oldest_system() {
    [ -e "$tools/oldest-system/lib/libssl.so.3" ] ||
        micromamba create --quiet --yes --no-deps --prefix "$tools/oldest-system" --channel conda-forge \
            sysroot_linux-64=2.34 openssl=3.0.0 ||
        echo "install-deps: tests/archive will fail without an old glibc and OpenSSL; install micromamba" >&2
}

fetch_newest_ansible() { "$tools/python/bin/python" -m pip install --quiet ansible-core==2.22.1; }

# --- The peers of bench/compare -------------------------------------------------------------------

# fetch_peers NAME PACKAGE...: the file `packages` marks the directory as complete.
fetch_peers() {
    [ "$(cat "$tools/$1/packages" 2>/dev/null)" != "${*:2}" ] || return 0
    echo "installing ${*:2} from conda-forge in $tools/$1"
    if ! conda_install "$tools/$1" "${@:2}"; then
        echo "install-deps: cannot fetch ${*:2}; allow access to the package index and to conda-forge" >&2
        return 1
    fi
    echo "${*:2}" >"$tools/$1/packages"
}

fetch_databases() { fetch_peers databases 'postgresql>=18' 'valkey-server>=9.1'; }

fetch_s3_servers() { fetch_peers servers minio-server seaweedfs garage; }
