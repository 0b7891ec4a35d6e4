#!/bin/sh
# Runs this project on one machine, with invented data, until Ctrl-C. The arguments go to generate.py;
# with --no-data, the project waits for your own.
set -eu
cd "$(dirname "$0")"

# Invented data must reach no cluster but the one that is started here.
unset RAFKA_BOOTSTRAP RAFKA_COMMAND_CONFIG RAFKA_PROFILE

[ "${1:-}" != --no-data ] || exec rafka up --fail-fast --without generate
export DEMO_OPTIONS="$*"
exec rafka up --fail-fast
