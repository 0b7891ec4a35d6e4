"""Loads a topology from a target such as `app.py:topology`, and formats tracebacks of the user's code."""

import importlib
import sys
import traceback
from pathlib import Path
from types import ModuleType

import rafka
from rafka.core.errors import RafkaError
from rafka.streams.dsl.topology import StreamTopology
from rafka.streams.errors import TopologyError

_OURS = (str(Path(rafka.__file__).parent), importlib.__file__, "<frozen importlib")


def default_name(target: str) -> str:
    """Return the default name of an application: that of its module."""
    return _split(target)[1].rpartition(".")[2]


def import_target(target: str) -> tuple[ModuleType, str]:
    """Import `FILE.py:NAME` or `MODULE:NAME`, and return the module and the name, if any. Raises RafkaError.

    A file is imported under its own name, by which the classes in its state are found again.
    """
    file, module_name, attribute = _split(target)
    if file is not None and not file.is_file():
        raise RafkaError(f"{file}: there is no such file")
    folder = str(Path.cwd() if file is None else file.resolve().parent)
    if folder not in sys.path:
        sys.path.insert(0, folder)
    try:
        module = importlib.import_module(module_name)
    except TopologyError as error:
        place = "".join(f"{frame.filename}, line {frame.lineno}: " for frame in _user_frames(error)[-1:])
        raise RafkaError(f"{target} cannot be loaded: {place}{error}") from error
    except Exception as error:
        raise RafkaError(f"{target} cannot be loaded:\n{user_traceback(error)}") from error
    if file is not None and Path(getattr(module, "__file__", None) or "").resolve() != file.resolve():
        raise RafkaError(f"{file}: Python has another module named {module_name}; rename the file")
    return module, attribute


def load_topology(target: str) -> StreamTopology:
    """Import a target; without a name, take the module's only topology. Raises RafkaError."""
    module, attribute = import_target(target)
    topologies = {name: value for name, value in vars(module).items() if isinstance(value, StreamTopology)}
    if attribute in topologies or (not attribute and len(topologies) == 1):
        return topologies[attribute or next(iter(topologies))]
    if hasattr(module, attribute) and attribute != "topology":
        type_name = type(getattr(module, attribute)).__name__
        raise RafkaError(
            f"{target} is a {type_name}, not a topology: end with .to(topic), or call topology(…)"
        )
    raise RafkaError(
        f"{target}: name a topology after a colon; {module.__name__} has {', '.join(topologies) or 'none'}"
    )


def user_traceback(error: BaseException) -> str:
    """Format an error's traceback without the frames of Rafka and of the import system."""
    frames = _user_frames(error)
    lines = ["Traceback (most recent call last):\n", *traceback.format_list(frames)] if frames else []
    return "".join([*lines, *traceback.format_exception_only(error)]).rstrip()


def _user_frames(error: BaseException) -> list[traceback.FrameSummary]:
    return [
        frame for frame in traceback.extract_tb(error.__traceback__) if not frame.filename.startswith(_OURS)
    ]


def _split(target: str) -> tuple[Path | None, str, str]:
    """Split a target into its file (None for a module), its module name, and its attribute (empty if none)."""
    location, _, attribute = target.rpartition(":")
    if not location or not attribute.isidentifier():
        location, attribute = target, ""
    return (
        (Path(location), Path(location).stem, attribute)
        if location.endswith(".py")
        else (None, location, attribute)
    )
