"""Settings from the environment variables of Apache Kafka's and Bitnami's container images.

    KAFKA_LOG_RETENTION_MS        Apache: _ is a dot, __ an underscore, ___ a hyphen
    KAFKA_CFG_LOG_RETENTION_MS    Bitnami; wins over the former

Many other programs set variables that begin with KAFKA_, so an unknown one is reported and skipped. An unknown
KAFKA_CFG_ variable can only be a mistake, and is passed on to be refused. An empty variable counts as unset.
Sources: Kafka's `KafkaDockerWrapper`; `libkafka.sh` of Bitnami's image.
"""

import re
from collections.abc import Callable, Mapping

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.quorum import CLUSTER_ID
from rafka.core.config.setting import nearest
from rafka.core.config.settings import setting_of
from rafka.core.config.unserved import unserved

APACHE, BITNAMI = "KAFKA_", "KAFKA_CFG_"
CLUSTER_IDS = ("CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID")
UNRELATED = re.compile(r"_(OPTS|VERSION|HOME|SERVICE_HOST|PORT)$|_(JMX|LOG4J|SERVICE_PORT|PORT_\d+)_")
"""Variables for the JVM, and those that Kubernetes sets for a service named kafka: not worth a warning."""


def read_environment(variables: Mapping[str, str], warn: Callable[[str], None]) -> dict[str, str]:
    """Return the broker settings among the variables. `warn` gets a sentence about each variable that is skipped."""
    settings: dict[str, str] = {}
    for variable in sorted(variables, key=lambda candidate: (candidate.startswith(BITNAMI), candidate)):
        text = variables[variable]
        if not text.strip():
            continue
        if variable in CLUSTER_IDS:
            settings[CLUSTER_ID] = text
        elif variable.startswith(BITNAMI):
            settings[_name_of(variable.removeprefix(BITNAMI))] = text
        elif variable.startswith(APACHE):
            name = _name_of(variable.removeprefix(APACHE))
            if setting_of(name) is not None or unserved(name) is not None:
                settings[name] = text
            elif not UNRELATED.search(variable):
                hint = nearest(name, BROKER_SETTINGS)
                warn(f"{variable} is ignored: {name} is no broker setting" + (f" ({hint})" if hint else ""))
    return settings


def _name_of(variable: str) -> str:
    """Return a variable's name in lower case, with one, two and three underscores replaced by `.`, `_` and `-`."""
    return re.sub("_{1,3}", lambda run: "._-"[len(run[0]) - 1], variable.lower())
