"""Measures what very many objects of tiered topics cost: a broker's memory, and that of the backup's coordinator.

    python bench/tiering/extents.py [--objects 1000000] [--partitions 10]

A stopped broker gets a `__remote_extents` that lists so many objects, which do not exist. It then leads that topic and
the tiered one. Its memory is read from /proc, before and after. The coordinator's daily work on the same number of
segments runs in this process, on a directory: it stores their rows, reads them back, and lists them in a marker.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from rafka.client.blocking import Admin, Producer
from rafka.core.backup.first_lists import list_batches
from rafka.core.backup.log_files import LogFiles
from rafka.core.backup.names import PointId, new_chain
from rafka.core.backup.points import PointState, encode_point
from rafka.core.backup.rows import Cut, segment_row
from rafka.core.backup.segments import begin_chain, read_extents
from rafka.core.effects import PutObject
from rafka.core.log.directory import IDENTITY, topic_id_in
from rafka.core.log.formats.checkpoint import CLEANED_UP_TO
from rafka.core.script import GiveWay, Script
from rafka.core.store.extents import Extent, Extents
from rafka.io.storage.object_store import StoreClient
from rafka.io.storage.script_runner import ReadWriteRunner
from rafka.objects.directory import DirectoryStore

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.peers import cpu_seconds

LISTS = "__remote_extents-0"
TIERED = {"remote.storage.enable": "true", "retention.ms": "-1"}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--objects", type=int, default=1_000_000)
    parser.add_argument("--partitions", type=int, default=10)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "store").mkdir()
        with broker(folder) as (pid, address), Admin(address) as admin:
            admin.create_topic("t", args.partitions, configs=TIERED)
            append(address, args.partitions)
            print(f"no objects: {usage(pid)}", flush=True)
        topic_id, home = (
            topic_id_in((folder / "data" / one / IDENTITY).read_bytes()) for one in ("t-0", LISTS)
        )
        end = args.objects // args.partitions
        cuts = [Cut(topic_id, index, 0, 0, end, 0, end, 0) for index in range(args.partitions)]
        coordinate(folder / "store", cuts, home)
        write_lists(folder / "data", cuts, home)
        with broker(folder) as (pid, address):
            assert append(address, args.partitions) == {end}
            print(f"{args.objects:,} objects, loaded: {usage(pid)}", flush=True)
            lists = folder / "data" / LISTS
            while len(list(lists.glob("*.log"))) > 1 and not (lists / CLEANED_UP_TO).exists():
                time.sleep(1)
            print(f"{args.objects:,} objects, after a compaction of their lists: {usage(pid)}")


@contextmanager
def broker(folder: Path) -> Iterator[tuple[int, str]]:
    ready = folder / "ready"
    ready.unlink(missing_ok=True)
    words = [
        "--data-dir",
        folder / "data",
        "--console=none",
        f"--ready-file={ready}",
        "--set=listeners=PLAINTEXT://127.0.0.1:0",
    ]
    words += [f"--set=remote.storage.url={folder / 'store'}"]
    with subprocess.Popen(
        [sys.executable, "-m", "rafka", "run", *words], stderr=subprocess.DEVNULL
    ) as process:
        try:
            while not ready.exists():
                assert process.poll() is None
                time.sleep(0.1)
            yield process.pid, ready.read_text().strip()
        finally:
            process.terminate()


def append(address: str, partitions: int) -> set[int]:
    """Return the offsets of a record in each partition. An empty one takes none until it has its list."""
    with Producer(address, delivery_timeout_ms=1_800_000) as producer:
        return {producer.send("t", b"", partition=index).offset for index in range(partitions)}


def usage(pid: int) -> str:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    now, peak = (int(status[name].split()[0]) >> 10 for name in ("VmRSS", "VmHWM"))
    return f"{now} MiB, at most {peak} MiB, {cpu_seconds(pid):.1f} s of CPU"


def extents_of(cut: Cut, home: bytes) -> Iterator[Extent]:
    return (Extent(at, at + 1, 1 << 30, 1, 1, 0, 0, 0, home, *cut.key, 0, at) for at in range(cut.end_offset))


def write_lists(data: Path, cuts: list[Cut], home: bytes) -> None:
    for name in (LISTS, *(f"t-{one.partition}" for one in cuts)):
        shutil.rmtree(data / name)
    lists = {one.key: Extents() for one in cuts}
    for cut in cuts:
        lists[cut.key].extend(b"".join(one.row for one in extents_of(cut, home)))
    runner, log = ReadWriteRunner(str(data)), LogFiles(LISTS, Cut(home, 0, 0, 0, 0, 0), 16 << 20)
    runner.run(log.begin())
    for batch in list_batches(cuts, lists, int(time.time() * 1000)):
        runner.run(log.append([batch]))
    runner.run(log.end(0))


def coordinate(store: Path, cuts: list[Cut], home: bytes) -> None:
    client, turns = StoreClient(DirectoryStore(str(store)), ""), [0.0]
    point = PointId(new_chain("0" * 16, 1, 0, 0), 0, 0, 0)

    def daily(rows: bytearray) -> Script[None]:
        yield PutObject(point.name, encode_point(point, None, b"", rows, PointState("", cuts, [])))
        spare = yield from read_extents(point, cuts)
        yield from begin_chain(point.chain, None, spare)
        yield PutObject(point.name, encode_point(point, None, b"", rows, PointState("", cuts, [])))
        assert sum(map(len, spare.values())) == sum(one.end_offset for one in cuts)

    print(f"the coordinator's work, before: {usage(os.getpid())}")
    rows = bytearray()
    for cut in cuts:
        rows += b"".join(segment_row(cut.key, one) for one in extents_of(cut, home))
    script, answer = daily(rows), None
    while True:
        began = time.process_time()
        effect = next(script, None) if answer is None else _sent(script, answer)
        turns.append(time.process_time() - began)
        if effect is None:
            break
        answer, effect = None if isinstance(effect, GiveWay) else client.perform(effect), None
    print(
        f"after: {usage(os.getpid())}; it took {sum(turns):.1f} s, the longest turn {1000 * max(turns):.0f} ms",
        flush=True,
    )


def _sent(script: Script[None], answer: object) -> object:
    try:
        return script.send(answer)
    except StopIteration:
        return None


if __name__ == "__main__":
    main()
