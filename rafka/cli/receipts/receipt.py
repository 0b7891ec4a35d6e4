"""`rafka receipt`: print a record's receipt, a head, a consistency proof, or the brokers' public keys.

A partition with `receipts=on` has a hash tree over its records. A head is a root of that tree, signed by a broker.
A receipt proves that a record is under a head, and a consistency proof that a later head extends an earlier one.
"""

import click

from rafka.cli.command import Command
from rafka.cli.encodings import with_encoding
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.options import suggested, with_broker
from rafka.cli.receipts.files import DOCUMENT_FILE, head_in, read_document
from rafka.cli.terminal.output import show_json
from rafka.client.receipts.requests import fetch_document
from rafka.core.errors import RafkaError
from rafka.core.receipts.documents import ProofDocument, ProofKind
from rafka.core.receipts.requests import proof_request

_NUMBER = click.IntRange(0, (1 << 63) - 1)


@click.command(
    cls=Command,
    examples=[
        "rafka receipt orders 0 42 --with-record",
        "rafka receipt orders 0 --head",
        "rafka receipt --keys",
    ],
)
@click.argument("topic", required=False, shell_complete=suggested("topics"))
@click.argument("partition", required=False, type=click.IntRange(0, (1 << 31) - 1))
@click.argument("offset", required=False, type=_NUMBER)
@click.option("--with-record", is_flag=True, help="Put the record into its receipt.")
@click.option("--head", "wants_head", is_flag=True, help="Print the partition's signed head instead.")
@click.option(
    "--extends",
    type=DOCUMENT_FILE,
    metavar="FILE",
    help="Print the proof that the partition extends the head in this earlier document.",
)
@with_encoding("--extends")
@click.option("--size", type=_NUMBER, help="Use the head of this size, not the current one.")
@click.option("--keys", "wants_keys", is_flag=True, help="Print every public key that a broker has had.")
@with_broker
def receipt(  # noqa: PLR0913 – the command's options
    *,
    topic: str | None,
    partition: int | None,
    offset: int | None,
    with_record: bool,
    wants_head: bool,
    extends: str | None,
    size: int | None,
    wants_keys: bool,
    bootstrap: str,
    as_json: bool,  # noqa: ARG001 – a document is always JSON
) -> None:
    """Print the receipt of a record as JSON, which `rafka verify` checks without a broker.

    The topic needs the setting receipts=on.
    """
    if [offset is not None, wants_head, extends is not None, wants_keys].count(True) != 1:
        raise click.UsageError("give one of OFFSET, --head, --extends and --keys")
    if with_record and offset is None:
        raise click.UsageError("--with-record goes with OFFSET")
    if wants_keys and (topic is not None or size is not None):
        raise click.UsageError("--keys is for the whole cluster: give no topic and no size")
    if not wants_keys and partition is None:
        raise click.UsageError("give TOPIC and PARTITION, as in `rafka receipt orders 0 --head`")
    earlier = None if extends is None else head_in(read_document(extends), extends)
    kinds = {ProofKind.KEYS: wants_keys, ProofKind.HEAD: wants_head, ProofKind.CONSISTENCY: earlier}
    topic_partition = None if topic is None or partition is None else (topic, partition)
    request = proof_request(
        next((kind for kind, is_wanted in kinds.items() if is_wanted), ProofKind.RECEIPT),
        topic_partition,
        offset=-1 if offset is None else offset,
        size=-1 if size is None else size,
        from_size=-1 if earlier is None else earlier["size"],
        with_record=with_record,
    )
    with ConnectionPool(bootstrap, [] if topic is None else [topic]) as cluster:
        if earlier is not None:
            head = perform(cluster, fetch_document, proof_request(ProofKind.HEAD, topic_partition))
            _check_same_tree(earlier, head)
        document = perform(cluster, fetch_document, request)
    if wants_keys and not document["keys"]:
        raise RafkaError("the brokers have no keys yet: they make them when the first topic gets receipts=on")
    show_json(document)


def _check_same_tree(earlier: ProofDocument, head: ProofDocument) -> None:
    if any(earlier[field] != head[field] for field in ("cluster", "topic_id", "partition")):
        raise RafkaError("the earlier head is of another partition, or of a deleted topic with this name")
    if earlier["start"] != head["start"]:
        raise RafkaError(
            f"receipts were off since the earlier head: a new tree starts at offset {head['start']}"
        )
