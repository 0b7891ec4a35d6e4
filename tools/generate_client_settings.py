"""Writes docs/reference/client-settings.md from the defaults and docstrings in rafka/client/settings.py.

Run `python -m tools.generate_client_settings`.
"""

from collections.abc import Mapping

import attrs

from rafka.client.settings import ClientSettings, ConsumerSettings, ProducerSettings, ShareConsumerSettings
from rafka.connect.pipeline.reference import field_docstrings
from tools.generated_tables import markdown_table
from tools.source_tree import ROOT

PAGE = ROOT / "docs/reference/client-settings.md"
INTRODUCTION = """\
# Settings of the Python client

<!-- Written by tools/generate_client_settings.py from rafka/client/settings.py. Change it there. -->

The clients in [`rafka.client`](../develop/client.md) take these settings as keyword arguments. The constructor
raises `ConfigError` for an unknown name or an invalid value. The settings for TLS and authentication are on
[their own page](../develop/connecting.md). "Java" gives the default of Kafka's Java client, where that differs.

Kafka's requests carry `request_timeout_ms`, `session_timeout_ms`, `max_poll_interval_ms`, `max_poll_records` and
the limits of a fetch in 32 bits. A larger value, such as `sys.maxsize`, counts as 2,147,483,647, which as a time is
almost 25 days."""
BOOTSTRAP = """\
The first argument gives the bootstrap servers: one `host:port`, or several in a list or in a comma-separated string."""
GROUP_SETTINGS = """\
The start offset, the isolation level and the duration of locks are
[settings of the group](../develop/share-groups.md)."""
COLUMNS = ("setting", "default", "meaning", "Java")
DESCRIBED_IN_TEXT = ("bootstrap_servers", "security")


def table(settings_class: type, java_defaults: Mapping[str, str]) -> str:
    """Raises KeyError for a setting without a docstring."""
    meanings = field_docstrings(settings_class)
    rows = []
    for name, field in attrs.fields_dict(settings_class).items():
        if name not in DESCRIBED_IN_TEXT:
            default = repr(field.default).replace("'", '"')
            rows.append([f"`{name}`", f"`{default}`", meanings[name], java_defaults.get(name, "")])
    return markdown_table(COLUMNS, rows)


def page() -> str:
    parts = [
        INTRODUCTION,
        "## All clients",
        BOOTSTRAP,
        table(ClientSettings, {"client_id": "generated", "backoff_ms": "100 for retries"}),
        "## Producer",
        table(ProducerSettings, {"batch_size": "16384", "topic_timeout_ms": "60000"}),
        "## Consumer",
        table(
            ConsumerSettings,
            {
                "auto_offset_reset": "latest",
                "allow_auto_create_topics": "true",
                "isolation_level": "read_uncommitted",
            },
        ),
        "## ShareConsumer",
        GROUP_SETTINGS,
        table(ShareConsumerSettings, {"share_acquire_mode": "batch_optimized"}),
    ]
    return "\n\n".join(parts) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page(), "utf-8")
