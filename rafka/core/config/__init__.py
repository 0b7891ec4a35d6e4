"""All settings, under Kafka's names, with their types, defaults and bounds.

    setting.py          one setting and its parser
    broker.py           the table of broker settings
    topic.py            the table of topic settings
    group.py            the settings of one group
    group_protocols.py  their defaults and bounds on the broker
    unserved.py         Kafka's settings that have no effect here
    resource_types.py   the kinds of things that have settings
    resolve.py          the precedence between topic, broker and default values
    settings.py         a node's settings as one validated value
    quorum.py           roles, controllers and their listeners
    log.py              the settings of one log

A feature such as racks, quotas or the native protocol has its settings in a module of its own. `security` has those
of authentication, authorization, encryption and tenants; `remote` has those of the object store and of mirrors.

These words are used throughout the package:

- A row is one `Setting` in a table.
- A value is canonical once `Setting.parse` has validated and normalized its text.
- `given` holds the values that were set explicitly, by name. `own` holds the overrides of one topic or group.

Importing this package imports only `log.py`; callers import the tables from their modules.
"""

from rafka.core.config.log import INT64_MAX, LogConfig

__all__ = ["INT64_MAX", "LogConfig"]
