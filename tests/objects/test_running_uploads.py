"""A process that ends during a multipart upload leaves no parts in the bucket."""

import subprocess
import sys

import pytest

from tests.objects.servers import FakeBucket
from tests.suites import ROOT

ENDLESS_UPLOAD = """
import itertools, sys, threading, types
from rafka.objects import cloud
from tests.objects.servers import store_at

cloud.PART_BYTES = 4
store = store_at(types.SimpleNamespace(endpoint=sys.argv[1]), sys.argv[2])
has_sent_parts = threading.Event()

def chunks():
    yield from [b"part"] * 10
    has_sent_parts.set()
    yield from itertools.repeat(b"part")

threading.Thread(target=lambda: store.put("o", chunks(), 1 << 30, is_exclusive=False), daemon=True).start()
has_sent_parts.wait()
"""


@pytest.mark.parametrize("scheme", ["s3", "gs"])
def test_the_end_of_the_process_aborts_an_upload(scheme):
    with FakeBucket() as bucket:
        subprocess.run([sys.executable, "-c", ENDLESS_UPLOAD, bucket.endpoint, scheme], cwd=ROOT, check=True)
        assert bucket.parts
        assert (bucket.aborted_uploads, bucket.objects) == (["/lake/a/o"], {})
