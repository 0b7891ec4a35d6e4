"""A pipeline that has written everything has no lag, although its topic ends with transaction markers."""

from contextlib import suppress

import pytest

from rafka.client import Admin, Producer
from rafka.connect.pipeline.file import parse_pipeline
from tests.connect.support import await_markers, drain


@pytest.mark.parametrize("sink", ['type = "file", path = "out.jsonl"', 'type = "topic", topic = "out"'])
def test_the_group_moves_past_markers_and_aborted_records(broker, tmp_path, sink):
    text = f'source = {{type = "topic", topic = "orders"}}\nsink = {{{sink}}}'
    (task,) = parse_pipeline(tmp_path / "report.toml", text).tasks
    with Producer(broker.bootstrap, transactional_id="shop") as producer, Admin(broker.bootstrap) as admin:
        for commits in (True, False, True):
            with suppress(KeyError), producer.transaction():
                producer.send("orders", '{"id": 1}', partition=0)
                if not commits:
                    raise KeyError
            await_markers(broker)
            progress = drain(broker, task)
            assert (progress.written, progress.gaps) == (int(commits), 0)
            assert admin.group_lag("connect-report").total == 0
