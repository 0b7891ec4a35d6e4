"""All settings, under Kafka's names, with their types, defaults and bounds.

    setting.py   one setting and its parser      topic.py     the table of topic settings
    broker.py    the table of broker settings    unserved.py  Kafka's settings without effect here
    resolve.py   precedence between layers       settings.py  a node's settings as one value
    log.py       the settings of one log         quorum.py    roles, controllers and their listeners
    group.py     the settings of one group       group_protocols.py  their defaults and bounds on the broker

A feature such as racks, quotas or the native protocol has its rows in a module of its own. `security` has those of
authentication, authorization, encryption and tenants; `remote` those of the object store and of mirrors.

Importing this package imports only `log.py`; callers import the tables from their modules.
"""

from rafka.core.config.log import INT64_MAX, LogConfig

__all__ = ["INT64_MAX", "LogConfig"]
