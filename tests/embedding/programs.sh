#!/usr/bin/env bash
# Builds the first program of each crate's README, and those of examples/embed, as a user would:
# each by itself, outside the workspace. Runs them and compares their output.
#
#   tests/embedding/programs.sh packages          against the packages that scripts/release/crates.sh makes
#   tests/embedding/programs.sh packages FOLDER   against those of a release; also builds the program from them, and runs a node
#   tests/embedding/programs.sh git               against the last commit, by the URL of a repository
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD
target=$root/target/embed
export CARGO_PROFILE_DEV_DEBUG=false
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cp -r examples/embed "$work/examples"
mkdir "$work/.cargo"
case "${1:-}" in
    packages)
        crates=${2:-$work/crates}
        [ $# -gt 1 ] || scripts/release/crates.sh "$crates"
        mkdir "$work/packages"
        echo '[patch.crates-io]' >"$work/.cargo/config.toml"
        for package in "$crates"/*.crate; do
            tar xzf "$package" -C "$work/packages"
            name=$(basename "$package" .crate)
            echo "${name%-*} = { path = '$work/packages/$name' }" >>"$work/.cargo/config.toml"
        done
        source='version = "0.2"'
        add() { cargo add --quiet "$@" --path "$work/packages/$1"-[0-9]*; }
        ;;
    git)
        git clone --quiet "$root" "$work/repository"
        source="git = \"file://$work/repository\""
        add() { cargo add --quiet "$@" --git "file://$work/repository"; }
        ;;
    *) sed -n '2,/^set/{s/^# \?//p}' "$0" >&2; exit 2 ;;
esac
sed -i "s|path = \"../../../crates/[a-z/-]*\"|$source|" "$work"/examples/*/Cargo.toml

# The first block of a language on a page.
block() { awk -v fence="\`\`\`$2" 'inside && /^```$/ { exit } inside; $0 == fence { inside = 1 }' "$root/$1"; }

for crate in ring vclock gossip storage coordinator handoff rpc coordinator/{replication,outbox}; do
    page=$work/examples/page-of-${crate##*/}
    cargo new --quiet --vcs none "$page"
    block "crates/$crate/README.md" rust >"$page/src/main.rs"
    block "crates/$crate/README.md" text >"$page/output.txt"
    block "crates/$crate/README.md" sh | sed '/^#/d; s/ --git [^ ]*//' | while read -r _ _ name options; do
        read -ra options <<<"$options"
        cd "$page"
        case $name in
            dynamokv-*) add "$name" "${options[@]}" ;;
            *) cargo add --quiet "$name" "${options[@]}" ;;
        esac
    done
done

for example in "$work"/examples/*/; do
    name=$(basename "$example")
    printf '%s\n' "-- $name"
    (cd "$example" && cargo run --quiet --target-dir "$target") | tee "$work/output"
    diff "$example/output.txt" "$work/output"
done

if [ $# -gt 1 ]; then
    printf '%s\n' "-- dynamokv-cli"
    (cd "$work"/packages/dynamokv-cli-[0-9]* &&
        cargo build --quiet --no-default-features --features s3,scripts --target-dir "$target")
    tests/release/restart.py "$target/debug/dynamokv" log

    # A package lacks .cargo/config.toml, and with it the allocator's options for a low memory limit.
    (ulimit -d 262144 && ! timeout 20 "$target/debug/dynamokv" serve --single --engine memory) 2>"$work/output"
    grep MIMALLOC_DEFINES "$work/output"
fi
