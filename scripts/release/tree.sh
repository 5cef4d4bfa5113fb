#!/usr/bin/env bash
# Writes the files of an installation, as they lie below /usr/local. The archive is this tree, and
# the Debian package is made from it. release.sh adds the licences of the dependencies.
#
#   scripts/release/tree.sh PROGRAM FOLDER
set -euo pipefail
root=$(dirname "$0")/../..
tree=$2
program=$tree/bin/dynamokv
doc=$tree/share/doc/dynamokv

put() { install -D --mode 644 "$@"; }
completions() { "$program" completions "$1" | put /dev/stdin "$tree/share/$2"; }

install -D --strip "$1" "$program"
"$program" man "$tree/share/man/man1" >/dev/null
completions bash bash-completion/completions/dynamokv
completions fish fish/vendor_completions.d/dynamokv.fish
completions zsh zsh/site-functions/_dynamokv

put -t "$tree/lib/systemd/system" "$root"/deploy/systemd/*.{service,timer}
put "$root/deploy/systemd/dynamokv.sysusers" "$tree/lib/sysusers.d/dynamokv.conf"
put -t "$doc/examples" "$root"/deploy/systemd/{dynamokv.toml,single.env}
put -t "$doc" "$root"/LICENSE-* "$root/deploy/nginx/nginx.conf"
