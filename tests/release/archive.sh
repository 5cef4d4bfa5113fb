#!/usr/bin/env bash
# Unpacks the archive of a release as docs/reference/deployment.md does, into another folder, and uses it.
#
#   tests/release/archive.sh ARCHIVE
set -euo pipefail
tests=$(dirname "$0")/..
# shellcheck source=tests/harness/common.sh
. "$tests/harness/common.sh"
prefix=$(mktemp -d)
trap 'rm -rf "$prefix"' EXIT

tar -xf "$1" -C "$prefix" --strip-components 1 --no-overwrite-dir
cd "$prefix"
for file in lib/systemd/system/dynamokv.service share/man/man1/dynamokv-serve.1 \
    share/doc/dynamokv/{LICENSE-MIT,DEPENDENCIES.txt}; do
    [ -s "$file" ] || fail "the archive lacks $file"
done
bash -c '. share/bash-completion/completions/dynamokv && complete -p dynamokv' >/dev/null
bin/dynamokv serve --single --config share/doc/dynamokv/examples/dynamokv.toml --print-config >/dev/null
cd "$OLDPWD"
"$tests/release/restart.py" "$prefix/bin/dynamokv" rocksdb log
