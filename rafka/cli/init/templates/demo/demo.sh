#!/bin/sh
# Runs this project on one machine, with invented data, until Ctrl-C. The arguments go to generate.py;
# with --no-data, the project waits for your own.
set -eu
cd "$(dirname "$0")"
queries=${DEMO_QUERIES:-127.0.0.1:7070}
page=${DEMO_PAGE:-127.0.0.1:7071}

# Invented data must reach no cluster but the one that is started here.
unset RAFKA_COMMAND_CONFIG RAFKA_PROFILE
export RAFKA_BOOTSTRAP="${DEMO_BROKER:-127.0.0.1:9092}"

start() {
    "$@" &
    started="$! $started"
}

must_run() {
    for process in $started; do
        kill -0 "$process" 2>/dev/null || exit 1
    done
}

# The last one first, so that the others can still commit to the broker.
stop() {
    trap '' INT TERM HUP
    for process in $started; do
        kill "$process" 2>/dev/null && wait "$process" 2>/dev/null || true
    done
}

started=""
trap stop EXIT
trap exit INT TERM HUP

mkdir -p run
rm -f run/ready
broker_options=""
pipelines=source.toml
prepare_cluster() { :; }
[ ! -f prepare.sh ] || . ./prepare.sh

start rafka run --listen "$RAFKA_BOOTSTRAP" --data-dir run/data --ready-file run/ready --log-level warning $broker_options
until [ -s run/ready ]; do
    must_run
    sleep 0.2
done
prepare_cluster
rafka apply topics.toml

start rafka connect run $pipelines
start rafka streams run app.py:topology --name @TEMPLATE@ --state-dir run/state --http "$queries"
start python3 dashboard.py --listen "$page" --application "http://$queries"
[ "${1:-}" = --no-data ] || start python3 generate.py "$@"

while sleep 1; do must_run; done
