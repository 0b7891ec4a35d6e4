"""Rust's client against the broker: krafka, in Rust throughout."""

import pytest

from tests.clients.support import CODECS
from tests.matrix.conftest import Broker
from tests.matrix.support import CONTENT, MARKS, asked, content, documented, judge, needs, play, rust_program

# rustls and zstd have parts in C. The build takes minutes.
pytestmark = [*MARKS, needs("cargo", "cc"), pytest.mark.long]


def test_krafka(broker: Broker, name: str) -> None:
    judge(play(broker, [rust_program()], name, CODECS))
    assert content(broker, name) == CONTENT
    assert asked(broker, "krafka") == documented("krafka")
