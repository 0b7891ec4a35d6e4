import copy
import inspect
import pickle
import weakref
from typing import ClassVar, Generic, TypeVar

import attrs
import pytest

from rafka.core.shape import evolve, field, mutable, value


@value
class Point:
    x: int
    y: int = 0


@value
class Odd:
    x: int

    def __eq__(self, other):
        return True

    def __hash__(self):
        return 1

    def __repr__(self):
        return "odd"


class Derived(Point):
    pass


def test_values_are_equal_field_by_field_within_their_class():
    assert Point(1) == Point(1, 0)
    assert Point(1) != Point(1, 1)
    assert Point(1) != (1, 0)
    assert Point(1) != Derived(1)


def test_a_value_has_no_hash_no_order_and_no_other_attributes():
    with pytest.raises(TypeError, match="unhashable"):
        hash(Point(1))
    with pytest.raises(TypeError, match="not supported"):
        assert Point(1) < Point(2)
    with pytest.raises(AttributeError):
        Point(1).z = 3


def test_a_value_is_written_as_the_call_that_makes_it():
    assert repr(Point(1)) == "Point(x=1, y=0)"


def test_a_class_keeps_the_methods_of_its_own():
    assert (Odd(1) == Odd(2), hash(Odd(1)), repr(Odd(1))) == (True, 1, "odd")


def test_a_value_is_matched_copied_and_changed_like_any_attrs_class():
    match Point(1, 2):
        case Point(x, y):
            assert (x, y) == (1, 2)
    assert copy.copy(Point(1)) == Point(1)
    assert pickle.loads(pickle.dumps(Point(1))) == Point(1)
    assert attrs.evolve(Point(1), y=5) == Point(1, 5)


@value
class Full:
    x: int
    many: list[int] = attrs.field(factory=list)
    kind: ClassVar[str] = "full"


class Base:
    def name(self):
        return "base"


@value
class Child(Base):
    x: int

    def name(self):
        return super().name() + "d"


@value
class Empty:
    """Nothing."""


@value
class Rich:
    x: int
    y: int = 3

    @property
    def both(self):
        return self.x + self.y

    @classmethod
    def of(cls, x):
        return cls(x)

    def other(self):
        return __class__(self.y, self.x)


def test_what_is_not_plain_is_made_by_attrs():
    assert Full(1).many == []
    assert Full(1).many is not Full(1).many
    assert Full.kind == "full"
    assert Child(1).name() == "based"
    assert Rich(1).other() == Rich(3, 1)


def test_a_value_may_have_methods_and_no_fields():
    assert Empty() == Empty()
    assert repr(Empty()) == "Empty()"
    assert (Rich.of(2).both, Rich(x=2, y=1).both) == (5, 3)
    with pytest.raises(TypeError, match="missing 1 required"):
        Rich()
    with pytest.raises(TypeError, match="unexpected keyword"):
        Rich(1, z=2)


def test_attrs_knows_a_value_as_its_own():
    assert attrs.has(Point)
    assert [one.name for one in attrs.fields(Point)] == ["x", "y"]
    assert attrs.asdict(Point(1, 2)) == {"x": 1, "y": 2}
    assert attrs.evolve(Derived(1), y=5) == Derived(1, 5)
    assert (Point.__qualname__, Point.__module__, Point.__slots__) == ("Point", __name__, ("x", "y"))


T = TypeVar("T")


def queues(shape, describe):
    """Define the same two classes with our decorator or with that of attrs."""

    @shape
    class Queue(Generic[T]):
        KIND: ClassVar[str] = "queue"
        UNIT: "ClassVar[str]" = "items"
        name: str
        room: int = describe(init=False)
        items: list[T] = describe(factory=list)
        secret: str = describe(default="hidden", repr=False)
        reads: int = describe(default=0, eq=False)
        waiters: list[int] = describe(factory=list, init=False)
        is_open: bool = describe(default=True, init=False)

        def __attrs_post_init__(self):
            self.room = 3 - len(self.items)

    @shape
    class Urgent(Queue):
        level: int = 1

    return Queue, Urgent


@pytest.mark.parametrize("eq", [False, True])
@pytest.mark.parametrize("which", [0, 1])
def test_a_mutable_class_behaves_as_attrs_makes_it(eq, which):
    def behaviour(kind):
        one, other = kind("a", [1], reads=5), kind(name="a", items=[1])
        return (
            repr(one).rpartition(".")[2],
            attrs.asdict(one),
            weakref.ref(one)() is one,
            (one == other, one == kind("a", [1], "known"), kind.__hash__ is None, hasattr(one, "__dict__")),
            (kind("a").items is kind("a").items, one.waiters is other.waiters),
            (kind.__match_args__, list(inspect.signature(kind).parameters), kind.KIND, kind.UNIT),
            [(it.name, it.default, it.init, it.eq, it.repr, it.type) for it in attrs.fields(kind)],
            attrs.astuple(evolve(one, items=[])),
            attrs.astuple(copy.deepcopy(one)),
        )

    ours, theirs = queues(mutable(eq=eq), field), queues(attrs.define(eq=eq), attrs.field)
    assert behaviour(ours[which]) == behaviour(theirs[which])


@mutable
class Link:
    _next: object = None


@mutable(repr=False)
class Login:
    password: str


def test_a_mutable_object_has_an_identity_and_may_refer_to_itself():
    link = Link(_next=1)
    assert link != Link(1)
    assert attrs.evolve(link)._next == 1
    link._next = link
    assert repr(link) == "Link(_next=...)"
    thawed = pickle.loads(pickle.dumps(link))
    assert thawed._next in {thawed}
    assert "hunter2" not in repr(Login("hunter2"))


def test_a_subclass_may_be_the_first_to_use_the_initializer():
    queue, _ = queues(mutable, field)

    class Named(queue):
        def __init__(self):
            super().__init__("named")

    assert (Named().name, Named().room, queue("b").name) == ("named", 3, "b")


def test_fields_of_both_kinds_may_share_a_class():
    @mutable
    class Mixed:
        ours: list[int] = field(factory=list)
        theirs: list[int] = attrs.field(factory=list)
        short: list[int] = attrs.Factory(list)

    assert attrs.astuple(Mixed()) == ([], [], [])


def test_mistakes_in_fields_are_refused():
    with pytest.raises(TypeError, match="a field without a default follows one with a default"):

        @mutable
        class Wrong:
            first: list[int] = field(factory=list)
            second: int

    with pytest.raises(TypeError, match="unexpected keyword argument 'z'"):
        evolve(Point(1), z=2)
