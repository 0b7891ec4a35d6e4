"""A restore point has a share group together with its dead letters."""

from rafka.core.share.acknowledgements import REJECT
from tests.core.node.backup.backups import Restored, catalogue_of, enable
from tests.core.node.share.sharing import deliveries
from tests.core.node.tiering.tiered import Tiered

JOBS = 3


def test_after_a_restore_each_job_either_has_its_dead_letter_or_is_delivered_again():
    origin = Tiered({"remote_storage_enable": "false", "local_retention_bytes": "-2"})
    origin.create("dlq.jobs", errors_deadletterqueue_group_enable="true")
    origin.admin.configure(errors_deadletterqueue_topic_name="dlq.jobs")
    origin.add(JOBS)
    worker = origin.join()
    assert list(worker.fetch()) == list(range(JOBS))
    assert enable(origin) is None
    points = [catalogue_of(origin).points[-1]]
    for offset in range(JOBS):
        assert not worker.acknowledge((offset, offset, REJECT))
        points.append(catalogue_of(origin).points[-1])
    for rejected, point in enumerate(points):
        world = Restored(origin, point)
        lettered = [int(dict(letter.headers)["__dlq.errors.offset"]) for letter in world.dead_letters()]
        worker = world.join()
        delivered = list(deliveries(worker.client.ask(worker.fetch_request(max_wait_ms=50), wait_ms=50)))
        assert (lettered, delivered) == (list(range(rejected)), list(range(rejected, JOBS)))
