#!/usr/bin/env bash
# Builds rings, clocks and hash trees without the standard library, for this machine and for WebAssembly.
set -euo pipefail
cd "$(dirname "$0")"
target_dir=../../../target/no_std

cargo build --target-dir "$target_dir"

wasm=wasm32-unknown-unknown
if [ ! -d "$(rustc --print target-libdir --target "$wasm")" ]; then
    # No part of the installed toolchain. conda-forge has a whole one, though an older release.
    command -v micromamba >/dev/null || { echo "WebAssembly skipped: run 'rustup target add $wasm'"; exit 0; }
    toolchain=$PWD/$target_dir/wasm-toolchain
    [ -x "$toolchain/bin/rustc" ] || micromamba create --quiet --yes --prefix "$toolchain" --channel conda-forge --no-deps \
        rust=1.94 rust-std-x86_64-unknown-linux-gnu=1.94 "rust-std-$wasm=1.94"
    export PATH=$toolchain/bin:$PATH
fi
cargo build --ignore-rust-version --target "$wasm" --target-dir "$target_dir/wasm"
