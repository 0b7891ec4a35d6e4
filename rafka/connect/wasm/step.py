"""The transform `wasm` of a pipeline."""

import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import attrs

from rafka.connect.errors import FatalError, RejectedRecord, SettingError
from rafka.connect.pipeline.topics import NAME_RULE, TOPIC_NAME, UnchangedFields, likeliest
from rafka.connect.records import ConnectRecord, from_json, to_bytes
from rafka.connect.settings import ByteSize, SettingsReader
from rafka.connect.worker.task import ConnectTask
from rafka.core.config.security.secret import Secret
from rafka.wasm.settings import FUEL, MEMORY_BYTES, ModuleFailed, UnusableModule, WasmSettings

if TYPE_CHECKING:
    from rafka.wasm.sandbox import WasmSandbox

AS_BYTES = (None, "auto", "bytes")


@attrs.frozen(kw_only=True)
class WasmStepSettings:
    """Hands each record to a WebAssembly module."""

    module: Path
    """The .wasm file."""
    outputs: tuple[str, ...] = ()
    """The names that it may give records. The first is its default; without any, a record keeps its name."""
    env: dict[str, str | Secret] = attrs.field(factory=dict)
    """Its environment variables."""
    input: str = ""
    """What it finds in REDPANDA_INPUT_TOPIC."""
    fuel: int = FUEL
    """The instructions that it may run for one record."""
    memory: ByteSize = ByteSize(MEMORY_BYTES)

    def load(self, reader: SettingsReader) -> "WasmStep":
        if not all(map(TOPIC_NAME.fullmatch, self.outputs)):
            raise SettingError("outputs", NAME_RULE)
        variables = {
            name: value.reveal() if isinstance(value, Secret) else value for name, value in self.env.items()
        }
        try:
            from rafka.wasm.module import load_module
            from rafka.wasm.sandbox import WasmSandbox

            settings = WasmSettings(
                input=self.input,
                outputs=self.outputs,
                variables=variables,
                fuel=self.fuel,
                memory_bytes=self.memory,
            )
            sandbox = WasmSandbox(load_module(self.module), settings, _printer(reader.scrub))
            sandbox.check()
        except UnusableModule as error:
            raise SettingError("module", str(error)) from None
        return WasmStep(sandbox)


def _printer(scrub: Callable[[str], str]) -> Callable[[str], None]:
    """Return a function that prints a module's output line, with secrets removed and control characters escaped."""

    def show(line: str) -> None:
        text = scrub(line)
        sys.stderr.write(f"{text if text.isprintable() else repr(text.expandtabs())[1:-1]}\n")

    return show


@attrs.frozen
class WasmStep:
    """A RecordTransform that runs a module. A key or value that the module does not change keeps its type."""

    sandbox: "WasmSandbox"

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        key, value, origin = _encoded(record.key), _encoded(record.value), record.origin
        row = key, value, record.headers, record.timestamp or 0, -1 if origin is None else origin.offset
        try:
            results = self.sandbox.apply(row, f"{origin.topic}-{origin.partition}" if origin else "")
        except ModuleFailed as error:
            raise RejectedRecord(str(error)) from None
        except UnusableModule as error:
            raise FatalError(str(error)) from None
        names, records = self.sandbox.settings.outputs or (record.topic,), []
        for output, new_key, new_value, headers in results:
            changes: dict[str, Any] = {"topic": names[output], "headers": headers}
            if new_key != key:
                changes |= {"key": _like(record.key, new_key), "key_schema": None}
            if new_value != value:
                changes |= {"value": _like(record.value, new_value), "value_schema": None}
            records.append(attrs.evolve(record, **changes))
        return records


def _encoded(content: Any) -> bytes | None:
    return content.data if type(content) is UnchangedFields else to_bytes(content)


def _like(old: Any, data: bytes | None) -> Any:
    """Return a module's bytes in the form in which the next step would have got the old content."""
    if data is None or isinstance(old, bytes):
        return data
    if not isinstance(old, str | dict | None):
        with suppress(RejectedRecord):
            return from_json(data)
    return likeliest(data)


def lone_step(task: ConnectTask) -> WasmStep | None:
    """Return a task's module if the fast loop of `batches.py` can run it, and otherwise None.

    The module must be the only transform, between topics whose bytes need no conversion.
    """
    reads, writes = task.reads, task.writes
    match task.transforms:
        case [WasmStep() as step] if reads and writes:
            forms = reads.format, reads.key_format, writes.format, writes.key_format
            return step if all(form in AS_BYTES for form in forms) else None
        case _:
            return None
