#!/bin/sh
# Prints the folder of a prebuilt RocksDB for tests, in the version that Cargo.lock names. With
# micromamba it fetches conda-forge's into the target folder. Fails if there is none.
set -eu
cd "$(dirname "$0")/.."

version=$(sed -n '/^name = "librocksdb-sys"/{n;s/.*+\(.*\)"/\1/p;}' Cargo.lock)
prefix=$PWD/target/rocksdb-$version
library=$prefix/link/librocksdb.so

if [ ! -e "$library" ]; then
    [ "$(uname)" = Linux ]
    command -v micromamba >/dev/null
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
        "rocksdb=$version" patchelf >&2

    # Programs record this name, and so find the library without a variable or a linker flag.
    mkdir -p "$prefix/link"
    "$prefix/bin/patchelf" --set-soname "$prefix/lib/librocksdb.so" --output "$library" \
        "$prefix/lib/librocksdb.so"
fi
dirname "$library"
