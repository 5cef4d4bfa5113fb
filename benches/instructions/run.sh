#!/usr/bin/env bash
# Counts the instructions and allocations of the hot paths (callgrind, so no noise) and compares with what was accepted:
# benches/instructions/accepted.toml.
#
#   benches/instructions/run.sh                     fails if a path takes 5 % more or less
#   benches/instructions/run.sh accept              accepts what is counted now, for the commit that makes the change
#   benches/instructions/run.sh profile PATH FILE   counts one path, and keeps callgrind's output in FILE, relative to the repository
set -euo pipefail
cd "$(dirname "$0")/../.."

[ $# -gt 1 ] || set -- "${1:-check}" benches/instructions/accepted.toml
scripts/setup.sh valgrind
cargo run --quiet --release -p dynamokv-instructions --example instructions --features mimalloc -- "$@"
