"""Appends invented execution reports to a log as QuickFIX/J writes it, with the repeats and damage of a real one."""

import argparse
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from random import Random
from uuid import uuid4

from fix import SOH


def message(body: str, version: str = "FIX.4.4") -> str:
    """Frame fields that are written as in "35=0|49=ME|", and return the message."""
    framed = f"8={version}|9={len(body)}|{body}".replace("|", SOH)
    return f"{framed}10={sum(framed.encode('latin-1')) % 256:03}{SOH}"


def report(
    number: int, exec_id: str, trade: str, *, sent: str = "20300102-09:00:00", header: str = ""
) -> str:
    """Return an execution report. trade: its ExecType and whatever else differs between trades."""
    return message(
        f"35=8|34={number}|49=INVENTED-VENUE|52={sent}|56=INVENTED-FUND|{header}"
        f"6=0|14=0|17={exec_id}|37=ORDER-{exec_id}|39=2|151=0|{trade}"
    )


def fill(account: str, symbol: str, quantity: int, cents: int) -> str:
    """Return the fields of a buy, or with a negative quantity of a sale."""
    price = f"{cents // 100}.{cents % 100:02}"
    return f"1={account}|15=EUR|31={price}|32={abs(quantity)}|54={1 if quantity > 0 else 2}|55={symbol}|"


def session(chance: Random, run: str) -> Iterator[str]:
    """Yield messages for ever: most are fills, and some are resent, corrected, busted or damaged."""
    numbers = count(1)
    for turn in count():
        sent, exec_id = f"{datetime.now(UTC):%Y%m%d-%H:%M:%S}", f"{run}-{turn}"
        place = chance.choice(["DESK-A", "DESK-B"]), chance.choice(["FAKE", "MOCK", "TEST"])
        quantity, cents = chance.choice([-1, 1]) * chance.randint(1, 500), chance.randint(9_000, 11_000)
        trade, number = fill(*place, quantity, cents), next(numbers)
        filled = report(number, exec_id, f"150=F|{trade}", sent=sent)
        yield filled.replace("DESK", "DUSK") if turn % 10 == 4 else filled
        if turn % 10 in (2, 4):
            yield report(number, exec_id, f"150=F|{trade}", sent=sent, header=f"43=Y|122={sent}|")
        elif turn % 10 == 6:
            corrected = f"150=G|19={exec_id}|{fill(*place, quantity, cents + 1)}58=Prix corrigé|"
            yield report(next(numbers), f"{exec_id}-C", corrected, sent=sent)
        elif turn % 10 == 8:
            yield report(next(numbers), f"{exec_id}-B", f"150=H|19={exec_id}|{trade}", sent=sent)
            yield message(f"35=0|34={next(numbers)}|49=INVENTED-VENUE|52={sent}|56=INVENTED-FUND|")


def feed(folder: Path, per_second: float) -> None:
    """Write a log for ever."""
    folder.mkdir(exist_ok=True)
    with (folder / "invented.messages.log").open("ab", buffering=0) as log:
        for one in session(Random(), uuid4().hex[:8]):
            log.write(f"{datetime.now(UTC):%Y%m%d-%H:%M:%S}: {one}\n".encode("latin-1"))
            time.sleep(1 / per_second)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--per-second", type=float, default=5)
    feed(Path(__file__).with_name("logs"), parser.parse_args().per_second)
