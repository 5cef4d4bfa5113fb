#!/bin/sh
# Runs a cargo command on one of the three builds that tests and CI share.
#
#   scripts/cargo.sh lean COMMAND...   every feature but RocksDB, so no C++ is compiled
#   scripts/cargo.sh full COMMAND...   with RocksDB too
#   scripts/cargo.sh sim COMMAND...    as lean, with the node and the simulator optimised
#
# Each selects the whole workspace, so choose a target by `--test`, `--bin` or `--example`. With
# `-p`, cargo would compile the dependencies again, for the features of that package alone.
set -eu

usage() {
    sed -n '2,/^set/s/^# \{0,1\}//p' "$0" >&2
    exit 2
}

[ $# -ge 2 ] || usage
build=$1
command=$2
shift 2

features=dynamokv-cli/s3,dynamokv-cli/scripts,dynamokv-handoff/default,dynamokv-outbox/default
features=$features,dynamokv-coordinator/serde,dynamokv-quorum/default,dynamokv-sim/planted-bugs
case $build in
    lean) set -- --no-default-features "$@" ;;
    full) PATH=$(cd "$(dirname "$0")" && pwd)/unity:$PATH ;;
    sim)
        set -- --no-default-features \
            --config profile.dev.package.dynamokv-node.opt-level=1 \
            --config profile.dev.package.dynamokv-sim.opt-level=1 "$@"
        ;;
    *) usage ;;
esac

# An example makes cargo take the features that the tests take, and so reuse what they compiled.
[ "$command" != build ] || set -- --example node "$@"
exec cargo "$command" --workspace --features "$features" "$@"
