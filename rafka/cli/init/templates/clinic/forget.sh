#!/bin/sh
# Erases a patient while the demo runs: `sh forget.sh ISSUER NUMBER`. It can be repeated.
set -eu
cd "$(dirname "$0")"
unset RAFKA_PROFILE
export RAFKA_BOOTSTRAP="${DEMO_BROKER:-127.0.0.1:9092}" RAFKA_COMMAND_CONFIG=run/data-secure/admin.properties
key=$(PSEUDONYM_KEY=$(cat run/pseudonym.key) python3 pseudonym.py "$@")

# Keeps the warning about a key without records in $said: a patient need not be in every topic.
erase() {
    { said=$(rafka erase "$1" --key "$key" 2>&1 >&3); } 3>&1 || { echo "$said" >&2; exit 1; }
}

tombstone() {
    rafka produce clinic.hl7 --key "$key" --null - - > /dev/null
}

is_last_record_a_tombstone() {
    rafka consume clinic.fhir --from-beginning --to-end --isolation read_committed --grep "^$key\$" --json |
        tail -n 1 | grep -q '"value": null'
}

# Once the application has passed the tombstone on, it has written all that it will for the earlier messages.
erase clinic.hl7
of_messages=$said
erase clinic.fhir > /dev/null
tombstone
tries=0
until is_last_record_a_tombstone; do
    tries=$((tries + 1))
    [ "$tries" -lt 60 ] || { echo "the application does not pass the tombstone on: is it running?" >&2; exit 1; }
    sleep 1
done

for topic in clinic.fhir clinic.research clinic.dlq; do
    erase "$topic"
done

# That has erased the tombstones too, and the readers of the views need one.
tombstone

case $of_messages in
    "no record"*) echo "clinic.hl7 had no message of the patient $*: check the issuer and the number" >&2; exit 1 ;;
esac
