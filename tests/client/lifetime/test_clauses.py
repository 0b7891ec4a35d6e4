"""`close()` tells `finally` from `except`, however they are nested. Bytecode differs, so every Python runs this."""

from contextlib import contextmanager, nullcontext, suppress
from itertools import product
from textwrap import indent

from rafka.client.interruption import PollProgress

CATCHING = [
    "try:\n fail()\nexcept KeyError:\n BODY",
    "try:\n fail()\nexcept:\n BODY",
    "try:\n fail()\nexcept OSError:\n pass\nexcept (ValueError if fail else OSError, KeyError) as error:\n BODY",
]
"""Clauses that catch an exception after the work is finished."""
FAILING = [
    "try:\n fail()\nfinally:\n BODY",
    "try:\n fail()\nexcept KeyError:\n raise\nfinally:\n BODY",
    "try:\n fail()\nexcept OSError:\n pass\nfinally:\n BODY",
    "def body():\n BODY\nwith finally_calling(body):\n fail()",
]
"""Clauses that run while an exception passes."""
NEUTRAL = [
    "try:\n fail()\nexcept KeyError:\n pass\nBODY",
    "try:\n fail()\nexcept:\n pass\nBODY",
    "try:\n BODY\nexcept OSError:\n pass",
    "try:\n BODY\nfinally:\n len('')",
    "try:\n len('')\nfinally:\n BODY",
    "with suppress(KeyError):\n fail()\nBODY",
    "with nullcontext():\n BODY",
    "for _ in [item for item in 'a']:\n BODY",
    "def body():\n BODY\nbody()",
    "def steps():\n yield\n BODY\nlist(steps())",
    "async def task():\n await nullcontext().__aenter__()\n BODY\nwith suppress(StopIteration):\n task().send(None)",
]


def fail():
    raise KeyError


@contextmanager
def finally_calling(function):
    try:
        yield
    finally:
        function()


def nested(clauses) -> str:
    source = "BODY"
    for clause in clauses:
        before, _, after = source.partition("BODY")
        margin = before.rpartition("\n")[2]
        source = before.removesuffix(margin) + indent(clause, margin) + after
    return source.replace("BODY", "close()")


def is_interrupted(source: str) -> bool:
    progress, answers = PollProgress(), []
    names = {
        "fail": fail,
        "finally_calling": finally_calling,
        "nullcontext": nullcontext,
        "suppress": suppress,
    }
    names["close"] = lambda: answers.append(progress.is_interrupted())
    exec(f"def program():\n{indent(source, ' ')}", names)
    sum(progress.watch([1, 2]))
    with suppress(KeyError):
        names["program"]()
    (answer,) = answers
    return answer


def test_only_a_passing_exception_is_an_interruption():
    clauses = CATCHING + FAILING + NEUTRAL
    # The innermost clause must not hide an outer one, whatever lies between them.
    nestings = [
        *product(clauses),
        *product(clauses, clauses),
        *product(FAILING[:1] + CATCHING[:1], clauses, CATCHING),
    ]
    for nesting in nestings:
        program = nested(nesting)
        assert is_interrupted(program) == any(clause in FAILING for clause in nesting), program
