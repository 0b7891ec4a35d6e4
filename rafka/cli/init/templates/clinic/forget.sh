#!/bin/sh
# Erases a patient while the demo runs: `sh forget.sh ISSUER NUMBER`. It can be repeated.
set -eu
cd "$(dirname "$0")"
unset RAFKA_PROFILE
export RAFKA_BOOTSTRAP="${DEMO_BROKER:-127.0.0.1:9092}" RAFKA_COMMAND_CONFIG=run/data-secure/admin.properties
pseudonym=$(PSEUDONYM_KEY=$(cat run/pseudonym.key) python3 pseudonym.py "$@")

records() {
    rafka consume "$1" --from-beginning --to-end --grep "$2" --json
}

# Erases all of the patient's keys in a topic, with an optional prefix.
# Warnings are shown only after a failure, because a patient need not be in every topic.
erase() {
    options=$(for key in $pseudonyms $keys; do echo "--key ${2:-}$key"; done | sort -u)
    # The exit code 3 also stands for the other topics, the state and the sender, which one erasure does not reach.
    # So `--status` decides whether the brokers have finished with this topic.
    said=$(rafka erase "$1" $options 2>&1) || [ $? = 3 ] || { echo "$said" >&2; exit 1; }
    { said=$(rafka erase "$1" --status 2>&1 >&3); } 3>&1 || { echo "$said" >&2; exit 1; }
}

tombstones() {
    for key in $pseudonyms; do
        rafka produce clinic.hl7 --key "$key" --null - - > /dev/null
    done
}

# A message that names several numbers has them all in its key, and a merge makes two numbers one patient.
messages=$(for topic in clinic.hl7 clinic.dlq clinic.unmapped; do
    records "$topic" "^$pseudonym\$|^[0-9a-f]{32}[=+]" || exit 1
done)
lines=$(printf '%s\n' "$messages" | python3 keys.py "$pseudonym")
pseudonyms=$(echo "$lines" | sed -n 1p)
keys=$(echo "$lines" | sed -n 2p)

# Once the application has passed the tombstones on, it has written all that it will for the earlier messages.
erase clinic.hl7
erase clinic.fhir > /dev/null
tombstones
tries=0
until records clinic.fhir "^${pseudonyms##* }\$" | tail -n 1 | grep -q '"value": null'; do
    tries=$((tries + 1))
    [ "$tries" -lt 60 ] || { echo "the application does not pass the tombstone on: is it running?" >&2; exit 1; }
    sleep 1
done

# In a changelog, the key of a row of the state begins with "r".
erase clinic-patients-changelog r
for topic in clinic.fhir clinic.research clinic.dlq clinic.unmapped; do
    erase "$topic"
done

# That has erased the tombstones too, and the readers of the views need one.
tombstones

[ -n "$keys" ] || { echo "there was no message of the patient $*: check the issuer and the number" >&2; exit 1; }
