"""Writes docs/configuration.md from the tables of settings, so that the page always matches the code.

    python tools/generate_configuration.py [--check]

--check: write nothing, and exit with 1 if the page is out of date.
"""

import sys
from collections import defaultdict
from pathlib import Path

from rafka.core.config import unserved
from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.group import GROUP_SETTINGS
from rafka.core.config.setting import Setting
from rafka.core.config.topic import TOPIC_SETTINGS

PAGE = Path(__file__).parents[1] / "docs" / "configuration.md"

HEAD = """# Settings

<!-- Written by tools/generate_configuration.py from rafka/core/config. Change it there. -->

Settings have Kafka's names, types, bounds and meanings. `rafka run` and `rafka format` read them from these sources.
`--config` can be repeated: later sources override earlier ones, and `--set` overrides all.

| source | content |
|---|---|
| `--config server.properties` | Kafka's own file, in Java's properties syntax. |
| `--config rafka.toml` | TOML. A file with any other extension may have either syntax. |
| `--config env:` | The variables of Apache Kafka's and Bitnami's images. They are read only with this option. |
| `--set name=value` | One setting. |

A file may be UTF-8 or UTF-16, with or without a byte-order mark and with any line ends, up to 1 MiB. A `.properties`
file may also be Latin-1. `~` and variables are not expanded; in a directory or rack they cause a warning.
A value can [refer to a secret](secrets.md) in a file or a variable, by Kafka's `config.providers`.
In TOML, dotted names can be written plainly or as tables:

```toml
num.partitions = 3
[log]
retention.ms = 86400000
cleanup.policy = ["compact", "delete"]
```

A topic's own settings are given when it is created and changed while it is used:

```bash
rafka topic create events --config retention.ms=3600000
rafka topic config events --set segment.ms=600000 --delete retention.ms
rafka topic config events
```

No setting is silently ignored. A name that Kafka does not have is an error that suggests the nearest one. A setting
that Rafka cannot obey is [refused](#refused) with the reason, unless it has its default. A setting that only tunes
Kafka's internals is accepted with a warning.

## Environment variables

| variable | with `--config env:` |
|---|---|
| `KAFKA_LOG_RETENTION_MS` | `log.retention.ms`: `_` is a dot, `__` an underscore and `___` a hyphen. |
| `KAFKA_CFG_LOG_RETENTION_MS` | The same in Bitnami's form, which wins. An unknown name is an error. |
| `CLUSTER_ID`, `KAFKA_KRAFT_CLUSTER_ID` | `cluster.id`. |
| `KAFKA_HEAP_OPTS`, `KAFKA_SERVICE_HOST`, … | JVM, Kubernetes and empty variables are skipped. |
| any other `KAFKA_…` | The variable is skipped with a warning. |

## Listeners without a host

`PLAINTEXT://:9092` listens on all IPv4 and IPv6 addresses. Without `advertised.listeners`, a lone broker tells each
client the address that it connected to. A node with `process.roles` advertises the machine's host name, as Kafka does,
and its controller the node's entry in `controller.quorum.voters`, if it has one. In a cluster of several
brokers, a listener that has a host is advertised under it.
"""

TOPICS = """
## Topic settings

A topic without its own value uses the first broker setting in the last column that is set.
"""

GROUPS = """
## Group settings

A consumer, share or streams group can override these, before or after it exists, with
`rafka group config GROUP --set KEY=VALUE` or any admin client. A change applies from the next request. The broker's
`group.*.min.*` and `group.*.max.*` settings limit a group's values, but not the broker's own default.
"""

BROKER = """
## Broker settings

The settings that give topics and groups their defaults are in the tables above. Those of topics
can be changed while the broker runs (IncrementalAlterConfigs), except those in hours and minutes.
These can be changed too: {dynamic}.
All others are read once, at the start. Settings without effect that Kafka changes at run time, such as
`num.io.threads`, can be altered and are stored.

Options of
`rafka run` stand for some: `--data-dir` is `log.dirs`, `--listen` is `listeners`, `--advertise` is
`advertised.listeners`, `--node-id` is `node.id`, `--metrics-listen` is `metrics.listen`. An option that contradicts its
setting is an error; use `--set` to override a file.
"""

REFUSED = """
## Refused

Only the default value is accepted. A name that ends in a dot stands for all that begin with it.
"""

HARMLESS = """
## Accepted, and without effect

The broker starts and warns in its log output that they have no effect.
"""


def page() -> str:
    synonyms = {name for setting in TOPIC_SETTINGS.values() for name in setting.synonyms}
    topics = [setting for setting in TOPIC_SETTINGS.values() if not setting.fixed]
    brokers = [one for one in BROKER_SETTINGS.values() if one.name not in synonyms and not one.fixed]
    of_groups = {f"group.{name}" for name in GROUP_SETTINGS}
    dynamic = ", ".join(sorted(code(one.name) for one in brokers if one.dynamic))
    parts = [
        HEAD,
        TOPICS,
        "\n",
        *table(topics, has_synonyms=True),
        GROUPS,
        "\n",
        *table(list(GROUP_SETTINGS.values()), has_synonyms=True),
        BROKER.format(dynamic=dynamic),
        "\n",
        *table([one for one in brokers if one.name not in of_groups], has_synonyms=False),
    ]
    fixed = [setting for setting in (*TOPIC_SETTINGS.values(), *BROKER_SETTINGS.values()) if setting.fixed]
    refused, harmless = reasons(fixed)
    return "".join([*parts, REFUSED, "\n", *lists(refused), HARMLESS, "\n", *lists(harmless)])


def table(settings: list[Setting], *, has_synonyms: bool) -> list[str]:
    last = (" broker's name |", "---|") if has_synonyms else ("", "")
    lines = [f"| setting | default | values | meaning |{last[0]}\n|---|---|---|---|{last[1]}\n"]
    for one in sorted(settings, key=lambda setting: setting.name):
        cells = [f"`{one.name}`", code(one.default), bounds(one), one.text.replace("|", "\\|")]
        if has_synonyms:
            cells.append("<br>".join(map(code, one.synonyms)) or "none")
        lines.append(f"| {' | '.join(cells)} |\n")
    return lines


def code(text: str | None) -> str:
    return "unset" if text is None else "empty" if text == "" else f"`{text}`"


def bounds(setting: Setting) -> str:
    kind = setting.kind.name.lower()
    if setting.choices:
        return f"{'list of ' if kind == 'list' else ''}{', '.join(map(code, setting.choices))}"
    low, high = setting.low, setting.high
    if low is not None and high is not None:
        return f"{kind}, {low} to {high}"
    return kind if low is None else f"{kind}, from {low}"


Reasons = dict[str, list[str]]


def reasons(fixed: list[Setting]) -> tuple[Reasons, Reasons]:
    refused: Reasons = defaultdict(list)
    harmless: Reasons = defaultdict(list)
    for setting in fixed:
        refused[setting.fixed].append(named(setting.name, setting.default))
    names = [*unserved.unserved_names(), *prefixes()]
    for name in names:
        found = unserved.unserved(name)
        assert found is not None
        (harmless if found.harmless else refused)[found.reason].append(named(name, found.default))
    return refused, harmless


def prefixes() -> list[str]:
    return [name for name in unserved._all() if name.endswith(".")]  # noqa: SLF001


def named(name: str, default: str | None) -> str:
    return f"`{name}`" if default is None else f"`{name}={default}`"


def lists(found: Reasons) -> list[str]:
    return [
        f"- {reason[0].upper()}{reason[1:]}: {', '.join(sorted(dict.fromkeys(names)))}\n"
        for reason, names in found.items()
    ]


def main() -> int:
    text = page()
    if "--check" in sys.argv:
        return PAGE.read_text("utf-8") != text
    PAGE.write_text(text, "utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
