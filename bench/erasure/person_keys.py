"""A key for each of a million persons: `python bench/erasure/person_keys.py [PERSONS]`.

One client stores the keys in a broker's process, and a new one reads them. Fields have 20 bytes, and each is of
another person. Times are the clients' CPU times, but for the wait until a running reader has forgotten a person.
"""

import os
import resource
import sys
import tempfile
import time
from pathlib import Path

from rafka.serdes import PersonKeys

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from tests.cli.process import running

BATCH, FIELDS = 10_000, 100_000


def peak_mib():
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10


def timed(action):
    began = time.process_time()
    return action(), time.process_time() - began


def measure(writer, reader, count):
    before_mib, began = peak_mib(), time.process_time()
    for first in range(0, count, BATCH):
        writer.add(range(first, min(count, first + BATCH)))
    print(
        f"{count:,} keys stored in {time.process_time() - began:.1f} s, and kept in {peak_mib() - before_mib} MiB"
    )
    persons = [str(n * 7919 % count) for n in range(FIELDS)]
    texts, encrypting_s = timed(lambda: [writer.encrypt(one, bytes(20)) for one in persons])
    print(f"a new reader reads them in {timed(lambda: reader.decrypt(texts[0]))[1]:.1f} s")
    contents, decrypting_s = timed(lambda: list(map(reader.decrypt, texts)))
    assert set(contents) == {bytes(20)}
    print(
        f"a field: {encrypting_s / FIELDS * 1e6:.1f} µs to encrypt, {decrypting_s / FIELDS * 1e6:.1f} µs to decrypt"
    )
    began = time.monotonic()
    writer.forget(persons[0])
    while reader.decrypt(texts[0]) is not None:
        time.sleep(0.01)
    print(f"unreadable to the reader {time.monotonic() - began:.1f} s after the call of forget")


if __name__ == "__main__":
    masters = {"main": os.urandom(32)}
    with (
        tempfile.TemporaryDirectory() as folder,
        running(Path(folder)) as broker,
        PersonKeys(broker.bootstrap, masters) as one,
        PersonKeys(broker.bootstrap, masters) as other,
    ):
        measure(one, other, int(sys.argv[1]) if sys.argv[1:] else 1_000_000)
