"""Parses and validates a pipeline file, and turns it into the tasks that carry it out.

A pipeline that has a topic at either end is one task. A pipeline between two connectors is two tasks, joined by the
link topic `connect-<name>-records`.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from difflib import get_close_matches
from hashlib import sha256
from pathlib import Path
from typing import Any, Literal

import attrs

from rafka.common.formats.encoding import EncodingError, decode
from rafka.common.formats.settings.errors import TOO_DEEP, MalformedFile
from rafka.common.formats.settings.toml import line_of, read_toml
from rafka.connect.catalogue import TOPIC, ConnectorRole, find_connector, settings_class
from rafka.connect.connectors.debezium.settings import DebeziumSettings
from rafka.connect.connectors.sql.database import UpsertSettings
from rafka.connect.errors import SettingError
from rafka.connect.pipeline.old_rows import TableTransforms, filter_settings
from rafka.connect.pipeline.record_names import check_only
from rafka.connect.pipeline.topics import (
    NAME_RULE,
    PLACEHOLDER,
    RECORD_BYTES,
    RECORD_BYTES_MAX,
    TOPIC_NAME,
    TopicSinkSettings,
    TopicSourceSettings,
)
from rafka.connect.pipeline.transforms import (
    HIDING_TYPES,
    TRANSFORMS,
    may_merge_keys,
    may_merge_topics,
    read_transform,
)
from rafka.connect.settings import UNKNOWN, ByteSize, SettingsReader
from rafka.connect.worker.task import ConnectTask, RecordTransform, captured_operations
from rafka.core.errors import RafkaError

FILE_BYTES_MAX = 1 << 20
PIPELINE_NAME = re.compile(r"[A-Za-z0-9][\w.-]{0,99}", re.ASCII)
KAFKA_CONNECT_ADVICE = (
    "\nThis is a configuration of Kafka Connect, which runs on Rafka unchanged."
    " To translate one of Debezium into a pipeline, see docs/connect/kafka-connect.md."
)


class PipelineError(RafkaError):
    """A mistake in a pipeline file. The message begins with the file and the line."""


@attrs.frozen(kw_only=True)
class _TopLevel:
    """The top-level keys of a pipeline file."""

    source: dict[str, Any]
    sink: dict[str, Any]
    transform: tuple[dict[str, Any], ...] = ()
    name: str | None = None
    dead_letters: str | None = None
    plain_letters: bool = False
    gaps: Literal["stop", "skip"] = "stop"
    memory: ByteSize = ByteSize(1 << 30)
    max_record: ByteSize | None = None

    def __attrs_post_init__(self) -> None:
        if self.dead_letters is not None and not TOPIC_NAME.fullmatch(self.dead_letters):
            raise SettingError("dead_letters", NAME_RULE)
        if self.memory < 64 << 20:
            raise SettingError("memory", 'a connector needs at least "64MiB"')


@attrs.frozen
class ConnectPipeline:
    """A validated pipeline file with its tasks."""

    path: Path
    text: str
    """The file's content as it was read. Each worker process parses this text to get the same tasks."""
    name: str
    memory_bytes: int
    tasks: tuple[ConnectTask, ...]


def load_pipeline(path: Path, text_of: Callable[[bytes], str] = decode) -> ConnectPipeline:
    """Read a file, whose bytes `text_of` decodes. Raises PipelineError and OSError."""
    with path.open("rb") as file:
        data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise PipelineError(f"{path}: a pipeline file has at most 1 MiB")
    try:
        return parse_pipeline(path, text_of(data))
    except EncodingError as error:
        raise PipelineError(f"{path}: {error}") from None


def parse_pipeline(path: Path, text: str) -> ConnectPipeline:
    """Check the text of a file, resolve its secrets and import its connectors. Raises PipelineError."""
    reader = SettingsReader(path.absolute().parent)
    try:
        top_level = reader.read(_TopLevel, read_toml(text))
        name = _checked_name(path.stem if top_level.name is None else top_level.name)
        return ConnectPipeline(path, text, name, top_level.memory, _tasks(top_level, name, reader))
    except MalformedFile as error:
        advice = KAFKA_CONNECT_ADVICE if "connector.class" in text else ""
        raise PipelineError(error.in_file(path) + advice) from None
    except RecursionError:
        raise PipelineError(f"{path}: {TOO_DEEP}") from None
    except SettingError as error:
        raise PipelineError(f"{path}:{line_of(text, error.path)}: {reader.scrub(str(error))}") from None


def _checked_name(name: str) -> str:
    if not PIPELINE_NAME.fullmatch(name):
        rule = "up to 100 letters, digits, '.', '_' and '-'"
        raise SettingError("name", f"a pipeline's name, by default that of its file, has {rule}")
    return name


@contextmanager
def _within(*tables: str | int) -> Iterator[None]:
    """Prefix the path of any SettingError in the block with the tables in which the setting stands."""
    try:
        yield
    except SettingError as error:
        if (
            len(error.path) == 1
            and error.path[0] in attrs.fields_dict(_TopLevel)
            and UNKNOWN in error.problem
        ):
            raise SettingError((*tables, *error.path), "this setting belongs above the first table") from None
        raise error.within(*tables) from None


def _type_of(table: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
    """Split a table into its `type` and its other settings. Raises SettingError."""
    rest = dict(table)
    if not isinstance(name := rest.pop("type", None), str):
        for other in rest:
            if get_close_matches(other.lower(), ["type"], cutoff=0.7):
                raise SettingError(other, f"{UNKNOWN}; did you mean type?")
        raise SettingError("type", "this setting is required; `rafka connect list` shows the types")
    return name, rest


def _end(role: ConnectorRole, table: Mapping[str, Any], reader: SettingsReader) -> dict[str, Any]:
    """Return the ConnectTask arguments that come from the table [source] or [sink]."""
    with _within(role):
        name, rest = _type_of(table)
        if name == TOPIC and role == "source":
            return {"reads": reader.read(TopicSourceSettings, rest)}
        if name == TOPIC:
            return {"writes": reader.read(TopicSinkSettings, rest)}
        connector = find_connector(name, role, reader.folder)
        return {
            "connector": connector,
            "type_name": name,
            "settings": reader.read(settings_class(connector), rest),
        }


def _effective_settings(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return a transform's table without what does not show that it gives other rows."""
    transform_class = TRANSFORMS.get(table["type"])
    if transform_class is None or table["type"] in ("python", "wasm"):  # the code decides, wherever it is
        return {"type": table["type"]}
    defaults = {
        field.name: list(field.default) if isinstance(field.default, tuple) else field.default
        for field in attrs.fields(transform_class)
    }
    return {
        name: _unwrapped(value)
        for name, value in table.items()
        if name != "old_rows" and value != defaults.get(name, [])
    }


def _unwrapped(value: Any) -> Any:
    """A list of one item means the same as that item."""
    return value[0] if isinstance(value, list) and len(value) == 1 else value


def _definition(top: _TopLevel, reader: SettingsReader) -> str:
    """Return the `definition` of a pipeline. It is stored, so what it covers must not change between releases."""
    transforms = list(map(_effective_settings, top.transform))
    key = _unwrapped(top.sink.get("key", []))
    destination = [top.sink.get(name, PLACEHOLDER) for name in ("table", "topic")], key
    text = json.dumps([transforms, destination], sort_keys=True, default=str, ensure_ascii=False)
    return sha256(reader.scrub(text).encode()).hexdigest()[:8]


def _captures_rows(source: Mapping[str, Any], top: _TopLevel) -> bool:
    """Whether a source gives the rows of tables. An outbox and Debezium's envelopes are events."""
    settings = source.get("settings")
    if not captured_operations(source.get("type_name", TOPIC), settings):
        return False
    form = getattr(settings, "format", "rows")
    return form == "rows" or any(table["type"] == "unwrap" for table in top.transform)


def _is_compactable(source: Mapping[str, Any], transforms: list[RecordTransform], topic: str) -> bool:
    """Whether every record is a whole row, with a key of its own in its topic. `topic` is the sink's setting."""
    if getattr(source.get("settings"), "toast", "read") != "read":
        return False
    names = source["reads"].topic if "reads" in source else getattr(source["settings"], "tables", ())
    has_several_tables = len(names) > 1 or any(set(name) & set("*?[") for name in names)
    shares_topics = PLACEHOLDER not in topic or any(map(may_merge_topics, transforms))
    return not (has_several_tables and shares_topics) and not any(map(may_merge_keys, transforms))


def _check_envelope(table: Mapping[str, Any]) -> None:
    """Refuse to hide a field of Debezium's new row alone, since an update has it in the old row too."""
    setting = {"mask": "fields", "encrypt": "fields", "select": "without"}.get(table["type"], "")
    names = [table[setting]] if isinstance(table.get(setting), str) else table.get(setting, [])
    for name in names:
        old_name = "before." + name.removeprefix("after.")
        if name.startswith("after.") and not {old_name, "before"} & set(names):
            advice = f"add {old_name}" + ", and set optional = true" * (setting == "fields")
            raise SettingError(setting, f"an update would still show {name} in its old row: {advice}")


def _hiding(top: _TopLevel, source: Mapping[str, Any]) -> dict[str, Any]:
    """Return the ConnectTask arguments that keep hidden fields out of dead letters. Raises SettingError."""
    types = [table["type"] for table in top.transform if table["type"] in HIDING_TYPES]
    for index, table in enumerate(top.transform):
        with _within("transform", index):
            _check_envelope(table)
    connector = source.get("connector")
    if types and connector and not top.plain_letters:
        has_letters = top.dead_letters is not None or connector.counts_deliveries
        if has_letters and not (connector.keeps_input or _captures_rows(source, top)):
            raise SettingError(
                "source",
                f"this source cannot read a rejected record again, so its dead letter would have it as it was before"
                f" the transform {types[0]}: to allow that, set plain_letters = true at the top of the file",
            )
    return {"hides_data": bool(types), "plain_letters": top.plain_letters, "decrypts": "decrypt" in types}


def _tasks(top: _TopLevel, name: str, reader: SettingsReader) -> tuple[ConnectTask, ...]:
    source = _end("source", top.source, reader)
    transforms: list[RecordTransform] = []
    for index, table in enumerate(top.transform):
        with _within("transform", index):
            transforms.append(read_transform(*_type_of(table), reader))
    names = (
        source["reads"].topic if "reads" in source else source["connector"].record_names(source["settings"])
    )
    if names is not None:
        check_only(transforms, names, name)
    sink = _end("sink", top.sink, reader)
    if getattr(source.get("connector"), "writes_topics", False):
        if transforms:
            raise SettingError(("transform", 0), "this source copies records as they are: transform the copy")
        if top.sink != {"type": TOPIC}:
            raise SettingError("sink", 'this source makes its own topics: write only type = "topic"')
    debezium = getattr(source.get("settings"), "debezium", None)
    if isinstance(debezium, DebeziumSettings):
        with _within("sink"):
            debezium.check_sink(sink.get("writes"))
    if top.dead_letters is None and getattr(source.get("connector"), "needs_dead_letters", False):
        raise SettingError(
            "source", "this source keeps what it refuses: set dead_letters at the top of the file"
        )
    if "reads" in source and top.dead_letters in source["reads"].topic:
        raise SettingError("dead_letters", "the pipeline would read its own dead letters: name another topic")
    shared: dict[str, Any] = {"pipeline": name, "dead_letters": top.dead_letters, "scrub": reader.scrub}
    if isinstance(sink.get("settings"), UpsertSettings):
        shared["sink_key"] = sink["settings"].key
        shared["sink_missing_fields"] = sink["settings"].missing_fields
    shared["has_deleting_filter"] = None in filter_settings(transforms)
    shared["table_rules"] = TableTransforms
    shared["skips_gaps"] = top.gaps == "skip"
    shared["has_rows"] = _captures_rows(source, top)
    if "writes" in sink and ("reads" in source or shared["has_rows"]):
        shared["is_compactable"] = _is_compactable(source, transforms, sink["writes"].topic)
    first = {"transforms": transforms, "definition": _definition(top, reader), **_hiding(top, source)}
    # One large row must not end the capture of all tables.
    is_database = bool(captured_operations(source.get("type_name", TOPIC), source.get("settings")))
    record_bytes = ByteSize(RECORD_BYTES_MAX) if is_database else RECORD_BYTES
    if "writes" in sink and "max_record" not in top.sink:
        sink["writes"] = attrs.evolve(sink["writes"], max_record=record_bytes)
    if "reads" in source or "writes" in sink:
        if top.max_record is not None:
            raise SettingError(
                "max_record", "here it is for the topic between two connectors; a topic has it in [sink]"
            )
        return (ConnectTask(**shared, **source, **sink, **first),)
    link = f"connect-{name}-records"
    sink_task = ConnectTask(**shared, **sink, reads=TopicSourceSettings(topic=(link,)), is_linked=True)
    return (
        ConnectTask(
            **shared,
            **source,
            writes=TopicSinkSettings(topic=link, partitions=1, max_record=top.max_record or record_bytes),
            is_linked=True,
            links_types=sink["connector"].takes_types,
            links_table=sink_task.keeps_table,
            # A route or the sink's own key can give one key of the link several rows in the destination.
            is_compactable=_is_compactable(source, transforms, link)
            and not shared.get("sink_key")
            and all(table["type"] != "route" for table in top.transform),
            **first,
        ),
        sink_task,
    )
