# `rafka up` runs this script, which creates the users that the ACLs in topics.toml name.
set -eu
for user in nurse researcher; do
    [ -s "run/$user.properties" ] || rafka user create "$user" --output "run/$user.properties"
done
