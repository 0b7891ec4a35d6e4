"""What DescribeStorage says of topics and of the store, and the lines that `rafka health` makes of it."""

from rafka.client.reports.storage.description import LAG_MS_MAX, StorageReport
from rafka.core.api.describe_log_dirs_request import DescribeLogDirsRequest
from rafka.core.api.describe_storage_request import DescribeStorageRequest
from rafka.core.api.describe_storage_response import DescribedStorageTopic, DescribeStorageResponse
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.tiering.reader import PROBLEM_NS
from rafka.core.store.failures import StoreFailure
from rafka.core.types import Now
from tests.core.node.tiering.diskless import UPLOAD_MS, Diskless
from tests.core.node.tiering.tiered import BATCH_BYTES, VALUES, Tiered, delete, report


def test_a_topic_has_its_sizes_and_its_traffic():
    world = Tiered().fill()
    assert world.read() == VALUES
    (row,) = report(world, only_tiered=True).answers[1].topics
    assert (row.name, row.disk_bytes, row.led_bytes) == ("jobs", world.log.size_bytes, world.log.size_bytes)
    assert (row.stored_bytes, row.stored_objects, row.lag_bytes) == (8 * BATCH_BYTES, 2, 0)
    assert row.produced_bytes == row.fetched_bytes == row.stored_bytes + row.disk_bytes
    assert row.store_reads == world.store.requests["get"] == 6
    assert REMOTE_EXTENTS in [one.name for one in report(world).topics() if not one.is_tiered]
    assert report(world).problems() == []


def test_a_diskless_topic_is_billed_for_its_part_of_the_bundles_until_it_has_objects_of_its_own():
    def described():
        (topic,) = (found := report(world, only_tiered=True)).topics()
        return found.billed_bytes()["jobs"], topic.bundled_bytes, topic.stored_objects

    world = Diskless()
    for offset in range(3):
        world.write(offset)
    assert described() == (3 * BATCH_BYTES, 3 * BATCH_BYTES, 0)
    world.wait(UPLOAD_MS)
    world.write(3)
    assert described() == (4 * BATCH_BYTES, BATCH_BYTES, 1)


def test_a_partition_tells_the_size_that_only_the_store_has():
    def sizes(world):
        (directory,) = world.connect().ask(DescribeLogDirsRequest(topics=None)).results
        (row,) = next(one.partitions for one in directory.topics if one.name == "jobs")
        return row.partition_size, row.store_only_bytes

    assert sizes(Tiered().fill()) == (4 * BATCH_BYTES + 2, 8 * BATCH_BYTES)
    assert sizes(Tiered(topic={"local_retention_bytes": "-1"}).fill()) == (12 * BATCH_BYTES + 2, 0)


def test_requests_that_meet_a_long_pass_are_all_answered():
    world = Tiered(partitions=60)
    clients = [world.connect() for _ in range(3)]
    for client in clients:
        client.send(DescribeStorageRequest(only_tiered=True))
    world.wait(10)
    answers = [one for client in clients for one in client.answers().values()]
    assert [[one.name for one in answer.topics] for answer in answers] == [["jobs"]] * 3


def test_failing_uploads_are_a_problem_until_one_succeeds():
    world = Tiered()
    world.store.failing = StoreFailure.FULL
    world.fill().wait(5000)
    (line,) = report(world).problems()
    assert line.startswith("topic jobs: partition 0: uploads fail, so records stay on the disks: ")
    assert report(world, only_tiered=True).topics()[0].lag_bytes == 8 * BATCH_BYTES
    world.store.failing = None
    world.wait(10_000)
    assert report(world).problems() == []


def test_an_upload_that_never_ends_is_a_problem_once_it_is_late():
    world = Tiered(remote_log_manager_task_interval_ms="60000", log_retention_check_interval_ms="60000")
    world.stalled = []
    world.fill().wait(LAG_MS_MAX)
    assert report(world).problems() == []
    world.wait(120_000)
    assert report(world).problems()[0].startswith("topic jobs: 552 B have waited 16 min for their upload")


def test_a_failed_read_is_a_problem_until_it_succeeds():
    world = Tiered().fill()
    world.store.failing = StoreFailure.DENIED
    world.fetch(0)
    assert report(world).problems()[0].startswith("topic jobs: partition 0: old records cannot be read: ")
    world.store.failing = None
    world.wait(600)
    assert (world.read(), report(world).problems()) == (VALUES, [])


def test_a_missing_object_is_named_for_a_while():
    world = Tiered().fill()
    name = world.store.names.pop(0)
    del world.store.objects[name]
    world.fetch(0)
    assert f"object missing: {name}" in report(world).problems()[0]
    (archiver,) = world.service.archivers.values()
    assert not archiver.problem(Now(world.now.mono + PROBLEM_NS, world.now.wall))


def test_failing_deletions_are_a_problem_of_the_broker():
    world = Tiered().fill()
    world.store.failing = StoreFailure.DENIED
    assert not delete(world, "jobs")
    world.wait(5000)
    assert report(world).problems()[0].startswith("broker 1: unused objects cannot be listed or deleted: ")


def test_many_problems_are_counted_and_a_short_wait_for_a_list_is_none():
    rows = [
        DescribedStorageTopic(name=f"t{one}", unlisted_partitions=2, unlisted_ms=one * 6000)
        for one in range(10)
    ]
    lines = StorageReport({1: DescribeStorageResponse(topics=rows)}).problems()
    assert lines[0].startswith("topic t2: the old records of 2 partitions have been unavailable for 12 s")
    assert lines[5:] == ["3 more problems"]


def test_no_other_problem_hides_a_loss():
    rows = [DescribedStorageTopic(name=f"t{number}", problem="uploads fail") for number in range(10)]
    lossy = DescribedStorageTopic(name="t9", loss="an object is missing")
    storage = StorageReport(
        {1: DescribeStorageResponse(topics=rows), 2: DescribeStorageResponse(topics=[lossy])}
    )
    assert storage.losses() == storage.problems()[:1] == ["topic t9: an object is missing"]
