#!/bin/sh
# Runs a cargo command on one of the two unoptimised builds.
#
#   scripts/cargo.sh lean COMMAND...   that of `cargo test`, with the root package and the command line
#   scripts/cargo.sh full COMMAND...   with RocksDB, S3 and planted bugs, for the packages that have them
#
# COMMAND `nextest` stands for `nextest run`. Choose a target by `--test`, `--bin` or `--example`.
# With `-p`, cargo would compile the dependencies again, for the features of that package alone.
set -eu
scripts=$(cd "$(dirname "$0")" && pwd)

usage() {
    sed -n '2,/^set/s/^# \{0,1\}//p' "$0" >&2
    exit 2
}

[ $# -ge 2 ] || usage
build=$1
command=$2
shift 2

case $build in
    lean)
        set -- --workspace --exclude dynamokv-sim --no-default-features \
            --features dynamokv-handoff/default,dynamokv-outbox/default,dynamokv-quorum/default "$@"
        ;;
    full)
        for package in backup cli coordinator examples node sim storage; do
            set -- --package "dynamokv-$package" "$@"
        done
        set -- --package dynamokv --all-features "$@"

        "$scripts/setup.sh" c++ libclang
        if library=${ROCKSDB_LIB_DIR:-$("$scripts/prebuilt_rocksdb.sh")}; then
            export ROCKSDB_LIB_DIR="$library"
        else
            echo "RocksDB is compiled from source; on Linux, micromamba would fetch a prebuilt one" >&2
            PATH=$scripts/unity:$PATH
        fi
        ;;
    *) usage ;;
esac

case $command in
    # An example makes cargo take the features that the tests take, and so reuse what they compiled.
    build) exec cargo build --example node "$@" ;;
    nextest) exec cargo nextest run "$@" ;;
    *) exec cargo "$command" "$@" ;;
esac
