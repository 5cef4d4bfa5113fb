#!/usr/bin/env bash
# Packages the crates that may be published. Fails if one lacks its front page or licences, or has
# a file that is no part of a crate.
#
#   scripts/release/crates.sh FOLDER
set -euo pipefail
mkdir -p "$1"
folder=$(realpath "$1")
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "FAILED: $*; correct include or exclude in its manifest"; exit 1; }

belongs='^(src|tests|benches|examples|assets|proptest-regressions)/|^(Cargo\.|LICENSE-|README\.md|\.cargo_vcs_info)'
needless='node_modules/|__pycache__/|\.png$'

cargo package --workspace --no-verify --allow-dirty --target-dir "$work" 2>"$work/log" || { cat "$work/log"; exit 1; }
for package in "$work"/package/*.crate; do
    name=$(basename "$package" .crate)
    if grep -qx 'publish = false' <(tar xzOf "$package" "$name/Cargo.toml"); then continue; fi
    files=$(tar tzf "$package" | cut -d / -f 2-)
    for file in README.md LICENSE-APACHE LICENSE-MIT; do
        grep -qx "$file" <<<"$files" || fail "$name lacks $file"
    done
    others=$(grep -Ev "$belongs" <<<"$files" || grep -E "$needless" <<<"$files" || true)
    [ -z "$others" ] || fail "$name has ${others//$'\n'/, }"
    cp "$package" "$folder"
done
