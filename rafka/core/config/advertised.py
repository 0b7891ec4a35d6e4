"""Finds a host to advertise for a listener that names none, such as `PLAINTEXT://:9092`.

A controller listener is advertised at the node's entry in controller.quorum.voters. Any other is advertised under
the name of the machine.

Source: Kafka's `ListenerInfo.withWildcardHostnamesResolved`.
"""

from collections.abc import Callable, Mapping

from rafka.core.config.quorum import EVERYWHERE, controller_names, is_clustered, static_voters
from rafka.core.config.setting import entries

ADVERTISED = "advertised.listeners"


def with_advertised_hosts(pairs: Mapping[str, str], host_name: Callable[[], str]) -> dict[str, str]:
    """Return the settings with advertised.listeners completed. Malformed entries are left for `Settings` to refuse.

    `host_name` is called only if it is needed, because it may be slow.
    """
    advertised = list(entries(pairs.get(ADVERTISED, "")))
    names = [entry.partition("://")[0].upper() for entry in advertised]
    voters = {str(node_id): address for node_id, address in static_voters(pairs).items()}
    voter_address = voters.get(pairs.get("node.id", pairs.get("broker.id", "")).strip())
    for listener in entries(pairs.get("listeners", "")) if is_clustered(pairs) else ():
        name, _, address = listener.partition("://")
        host = address.rpartition(":")[0].strip("[]")
        if name.upper() in names or host not in EVERYWHERE:
            continue
        if voter_address is not None and name.upper() in controller_names(pairs)[:1]:
            advertised.append(f"{name}://{voter_address}")
        elif not host:
            advertised.append(listener)
    text = ",".join(advertised)
    if "://:" in text:
        text = text.replace("://:", f"://{host_name()}:")
    return {**pairs, ADVERTISED: text} if text else dict(pairs)
