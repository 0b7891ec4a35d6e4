"""Fuzzes native sessions on a whole broker in memory, with commands whose arguments are right, wrong or damaged.

A well-formed line gets exactly one completion, whatever it means. Damaged input gets well-formed responses or ends its
own connection. Once the clients have left, nothing of theirs is waiting in the node.
"""

import re
from collections import Counter
from random import Random

from tests.core.message.fill import damaged
from tests.net.native.world import NativeWorld, responses

FORMS = (
    *(
        "CAPABILITY",
        "NOOP",
        "PRODUCER",
        "KEYS",
        "ID <name>",
        "AUTHENTICATE PLAIN AGFsaWNlAGEtcHc=",
        "DONE",
        "DONE <tag>",
    ),
    *(
        "CREATE <name> PARTITIONS 2 RECEIPTS",
        "LIST <name> SINCE <n> FOLLOW",
        "LIST",
        "SELECT <p>",
        "STATUS <p> <p>:<n>",
    ),
    *("APPEND <p> <s>", "APPEND <p> <s>", "APPEND <p> AT <at> RECEIPT <s> <s>", "APPEND <s>"),
    "APPEND <p> SEQUENCE <n> <n> <n> (KEY <s> VALUE <s> TIME <n> HEADERS (<s> <s>))",
    "APPEND <p> SEQUENCE 7 0 <n> (TIME <n> KEY <literal> VALUE <literal> HEADERS (<literal> NIL)) (TIME 1)",
    *(
        "FETCH <p> <at>:* LIMIT <n>",
        "FETCH <p> <n>:<n>",
        "SEARCH <p> KEY <s> SINCE <n> FROM <n>",
        "CREDIT <n>",
    ),
    *("IDLE <p> <at> CREDIT <n>", "IDLE <p> *", "IDLE <p> SHARE <name> CREDIT 50", "JOIN <name> (t) SHARE"),
    *(
        "JOIN <name> (t <name>) MEMBER <name>",
        "CONFIRM <tag> <n>",
        "STORE <p> <name> <at>",
        "POSITION <p> <name>",
    ),
    *("ACK <tag> <hash>", "NACK <tag> REJECT <hash>", "NACK <tag> <hash>", "EXTEND <tag> <hash> <hash>"),
    *("HEAD <p>", "PROVE <p> <n> SIZE <n> RECORD", "CONSIST <p> <n> <n>"),
)
RESPONSE = re.compile(
    r"\+ .*|\* (OK|BAD|BYE) .+|\* [\w.-]+ [A-Z]+( .*)?|[\w.-]+ (OK( .+)?|NO \[[A-Z].*\] .+|BAD .+)", re.DOTALL
)


class Guest:
    """A client. is_rough: it damages its commands."""

    def __init__(self, world: NativeWorld, rng: Random) -> None:
        self.rng = rng
        self.client = world.dial(rng.choice(("NATIVE", "NATIVE", "NATIVE", "SECURE")))
        self.is_rough = rng.random() < 0.4
        self.tags = ["none"]
        self.hashes = ["0" * 64]
        self.completed: Counter[str] = Counter()

    def send(self) -> None:
        rng, data = self.rng, b""
        for _ in range(rng.choice((1, 1, 3, 12))):
            words = re.sub(r"<(\w+)>", lambda found: self.argument(found[1]), rng.choice(FORMS))
            self.tags.append(f"t{len(self.tags)}")
            line = f"{self.tags[-1]} {words}\r\n".encode("latin-1")
            data += bytes(damaged(line, rng)) if self.is_rough and rng.random() < 0.3 else line
        cuts = sorted(rng.choices(range(len(data) + 1), k=rng.randrange(3)))
        self.read(
            *(data[a:b] for a, b in zip([0, *cuts], [*cuts, len(data)], strict=True)),
            wait_ms=rng.choice((0, 0, 600)),
        )

    def read(self, *pieces: bytes, wait_ms: int) -> None:
        for line in responses(self.client.write(*pieces, wait_ms=wait_ms)):
            assert RESPONSE.fullmatch(line), line
            self.completed[line.partition(" ")[0]] += 1
            self.hashes += re.findall(r"\b[0-9a-f]{64}\b", line)[:1]

    def argument(self, kind: str) -> str:
        rng = self.rng
        if rng.random() < 0.03:
            return rng.choice(
                ("NIL", "()", '""', "-1", "9" * 19, "9" * 30, "*", "a/b", "{0+}\r\n", "x" * 2000)
            )
        text = rng.randbytes(rng.choice((0, 1, 9, 300))).decode("latin-1")
        number = rng.choice((0, 0, 1, 2, 5, 1000, (1 << 31) - 1, (1 << 63) - 1))
        return rng.choice(
            {
                "name": ("g", "g", "q", "t", '"a b"', "__consumer_offsets"),
                "p": ("t/0", "t/0", "t/0", "t/1", "t/9", "g/0", "__consumer_offsets/0"),
                "n": (str(number),),
                "s": ('"v"', "NIL", f"{{{len(text)}+}}\r\n{text}"),
                "literal": (f"{{{len(text)}+}}\r\n{text}",),
                "at": (str(number), f"{rng.randrange(1, 6)}@{rng.choice(self.hashes)}"),
                "tag": self.tags[-8:],
                "hash": self.hashes[-4:],
            }[kind]
        )


def attack(seed: int) -> None:
    """Run one case."""
    rng, world = Random(seed), NativeWorld()
    world.create("t", 2, receipts=rng.choice(("on", "off")))
    honest, guests = world.dial(), [Guest(world, rng) for _ in range(3)]
    for _ in range(40):
        guest = rng.choice(guests)
        if rng.random() < 0.02 and not guest.client.closed:
            guest.client.close()
        elif not guest.client.closed:
            guest.send()
    assert honest.code('APPEND t/0 "still here"') == "OK APPENDED"
    for guest in guests:
        guest.read(b"DONE\r\n", wait_ms=0)
        while guest.client.inbox and not (guest.client.closed or guest.is_rough):
            guest.read(wait_ms=5000)
        if not (guest.is_rough or guest.client.closed):
            guest.read(wait_ms=11_000)
            assert [tag for tag in guest.tags[1:] if guest.completed[tag] != 1] == []
        if not guest.client.closed:
            guest.client.close()
    world.wait(100)
    assert not world.node.fetches._of_conn  # noqa: SLF001
    assert not world.server.listener_protocols["NATIVE"].journal.followers
    assert world.server.room.held == 0
