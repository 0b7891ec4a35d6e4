"""Decoded fields have their annotated types. mypy cannot see into codecs, and compiled code raises TypeError on others."""

import inspect
import re
import sys
from contextlib import suppress
from functools import cache
from random import Random
from types import UnionType
from typing import NewType, Union, get_args, get_origin

import pytest

from rafka.core.errors import RemoteProtocolError
from rafka.core.message import Message, decode, encode
from tests.core.message import fill


@cache
def annotations_of(cls):
    found = re.findall(r"self\.(\w+): ([^=]+) =", inspect.getsource(cls.__init__)) if cls.__slots__ else []
    assert len(found) == len(cls.__slots__)
    return {name: eval(text, vars(sys.modules[cls.__module__])) for name, text in found}


def has_type(content, kind):
    origin = get_origin(kind)
    if origin in (Union, UnionType):
        return any(has_type(content, one) for one in get_args(kind))
    if origin is not None:
        return isinstance(content, origin) and all(has_type(one, *get_args(kind)) for one in content)
    if isinstance(content, Message):
        for name, declared in annotations_of(type(content)).items():
            assert has_type(getattr(content, name), declared), f"{type(content).__name__}.{name}"
    return type(content) is (kind.__supertype__ if isinstance(kind, NewType) else kind)


@pytest.mark.parametrize("cls", fill.classes(), ids=lambda cls: cls.__name__)
def test_whatever_is_decoded_has_the_annotated_types(cls):
    random = Random(0)
    assert has_type(cls(), cls)
    for version in cls.VERSIONS:
        data = bytes(encode(fill.message(cls, version, random), version))
        assert has_type(decode(cls, version, memoryview(bytearray(data))), cls)
        for _ in range(5):
            with suppress(RemoteProtocolError):
                assert has_type(decode(cls, version, fill.damaged(data, random)), cls)
