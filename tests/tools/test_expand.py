"""The rewriting that precedes mypyc. It needs no compiler, so `make test-slow` reports most code that `make fast` refuses."""

import ast
import sys

import attrs
import pytest

import rafka
from rafka.core.shape import evolve
from tools.native import support
from tools.native.expand import UnsupportedSource, expand_all
from tools.native.modules import PATHS, SIMULATOR_PATHS
from tools.native.structs import StructCall, calls_in
from tools.source_tree import ROOT

HEAD = "from rafka.core.shape import field, mutable\n\n\n"
QUEUE = """@mutable(eq=True)
class Queue:
    name: str
    _limit: int = 3
    items: list[int] = field(factory=list)
    room: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.name = self.name.upper()
        self.room = self._limit - len(self.items)
"""


@pytest.mark.long
@pytest.mark.parametrize("paths", [PATHS, [*PATHS, *SIMULATOR_PATHS]], ids=["broker", "simulator"])
def test_every_listed_module_expands_and_its_statements_keep_their_lines(paths):
    def returns(text):
        return {node.lineno for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Return)}

    sources = {one.relative_to(ROOT).as_posix(): one.read_text("utf-8") for one in ROOT.glob("rafka/**/*.py")}
    for path, text in expand_all(sources, paths).items():
        assert returns(sources[path]) <= returns(text), path


def test_every_function_that_the_log_binds_becomes_a_method():
    sources = {
        one.relative_to(ROOT).as_posix(): one.read_text("utf-8") for one in ROOT.glob("rafka/core/**/*.py")
    }
    path = "rafka/core/log/log.py"
    (log,) = (
        one for one in ast.parse(expand_all(sources, [path])[path]).body if isinstance(one, ast.ClassDef)
    )
    assigned = [
        one for one in log.body if isinstance(one, ast.Assign) and isinstance(one.value, ast.Attribute)
    ]
    assert [ast.unparse(one) for one in assigned] == []


@pytest.mark.parametrize("is_expanded", [False, True])
@pytest.mark.parametrize(("options", "is_equal"), [("", False), ("(repr=False)", False), ("(eq=True)", True)])
def test_an_expanded_class_behaves_as_its_source(monkeypatch, is_expanded, options, is_equal):
    monkeypatch.setitem(sys.modules, "rafka._support", support)
    monkeypatch.setattr(rafka, "_support", support, raising=False)
    source = HEAD + QUEUE.replace("(eq=True)", options)
    names = {}
    exec(expand_all({"a.py": source}, ["a.py"])["a.py"] if is_expanded else source, names)
    queue = names["Queue"]
    assert attrs.astuple(queue("a")) == ("A", 3, [], 3)
    assert attrs.astuple(evolve(queue("a", items=[1]), _limit=9)) == ("A", 9, [1], 8)
    assert (queue("a") == queue("A")) is is_equal
    assert queue("a") != queue("b")
    assert queue("a").items is not queue("a").items


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("factory=list", "converter=list", "line 8: the option converter"),
        ("field(factory=list)", "attrs.Factory(list)", "line 8: use the field of"),
        ("Queue:", "Queue(Base):", "line 5: only @value"),
        ("mutable(eq=True)", "attrs.define", "line 5: only @value"),
    ],
)
def test_a_construct_whose_meaning_would_change_is_refused(old, new, message):
    with pytest.raises(UnsupportedSource, match=f"a.py: {message}"):
        expand_all({"a.py": HEAD + QUEUE.replace(old, new)}, ["a.py"])


def test_an_interpreted_subclass_is_refused():
    sources = {"a.py": HEAD + QUEUE, "b.py": "from a import Queue\nclass Stack(Queue): ..."}
    with pytest.raises(UnsupportedSource, match="derives from the compiled class Queue"):
        expand_all(sources, ["a.py"])


def test_exceptions_of_different_types_get_different_names():
    source = "def f():\n try: g()\n except KeyError as e: h(e)\n except (A, B) as e: h(f'{e.errno}')\n"
    expanded = expand_all({"a.py": HEAD + source}, ["a.py"])["a.py"]
    assert "except KeyError as e_6: h(e_6)\n except (A, B) as e_7: h(f'{e_7.errno}')" in expanded


def test_calls_of_a_constant_struct_get_a_function_for_their_format():
    sources = {
        "a.py": 'from struct import Struct\nHEAD = Struct(">i2s")\nread = HEAD.unpack_from\nREAL = Struct(">d")\n',
        "b.py": "from a import HEAD, REAL, read\nf(read(x), HEAD.pack(HEAD.size, y), HEAD.pack(*z), REAL.pack(1))",
    }
    expanded = expand_all(sources, list(sources))["b.py"].splitlines()[1]
    assert expanded == (
        "f(_support.unpack_from_big_i2s(x, 0), _support.pack_big_i2s(6, y), HEAD.pack(*z), REAL.pack(1))"
    )
    assert calls_in(expanded) == [StructCall("pack", ">i2s"), StructCall("unpack_from", ">i2s")]
