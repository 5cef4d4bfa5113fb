#!/bin/sh
# rustdoc with unstable options, for scripts/exported_types.py.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@"
