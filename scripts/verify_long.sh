#!/usr/bin/env bash
# What takes too long for each run of CI. `make verify-all` runs it after .ci/run, whose builds it reuses.
set -euo pipefail
cd "$(dirname "$0")/.."
# As in .ci/run, or the workspace would be compiled again.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1

step() { printf '\n== %s (%ss)\n' "$1" "$SECONDS"; }

step "unit and Redis tests without any feature"
cargo test --workspace --no-default-features --no-fail-fast --lib --bins --test oracle --test front_end

step "benches, each once"
scripts/cargo.sh full test --bench '*'

step "documentation as HTML"
RUSTDOCFLAGS="-D warnings" scripts/cargo.sh full doc --no-deps --lib --example node

step "simulator"
cargo sim --seeds 1000
cargo sim --fresh --seconds 180
cargo sim --wire --fresh --seconds 60

step "kills, pauses and partitions of processes"
scripts/cargo.sh full build --example chaos
scripts/cargo.sh full test --test crash -- --ignored
target/debug/examples/chaos --minutes 10

step "the install line of the README"
cargo install --locked --path crates/cli --no-default-features --features s3,scripts --profile quick --root target/installed
target/installed/bin/dynamokv --version

# It builds target/release/dynamokv. Without a Docker engine it makes no image, and says so.
step "the release: archive, Debian package, image, crates and clients"
scripts/release.sh --allow-dirty

step "one counter through a gateway, under faults"
tests/counter.py target/release/dynamokv

step "counters, sets and maps on five nodes, under partitions and kills"
target/python/bin/python tests/crdts.py target/release/dynamokv

step "client libraries of Redis"
scripts/setup.sh npm
tests/redis/libraries.py target/release/dynamokv

step "a Django application through a gateway, while nodes are killed"
tests/redis/django_soak.py target/release/dynamokv --seconds 300

step "one node on a small disk, with flipped bits"
tests/unattended.py target/release/dynamokv

step "done"
