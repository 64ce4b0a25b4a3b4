# Names the directory in which install-deps puts what Debian lacks, and adds its programs to PATH. Sourced, not run.
# shellcheck shell=bash

tools=${KHO_TOOLS:-$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/build-tools}
[[ $tools = /* ]] || tools=$PWD/$tools
[[ :$PATH: = *":$tools/bin:"* ]] || export PATH=$tools/bin:$PATH
