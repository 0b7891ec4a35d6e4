"""`rafka verify`: check a receipt, a head or a consistency proof without a broker.

A head is the signed root of the hash tree over a partition's records. A receipt proves that a record is under a
head, and a consistency proof that a later head extends an earlier one.
"""

import re
from typing import Final

import click

from rafka.cli.command import Command
from rafka.cli.encodings import with_encoding
from rafka.cli.options import with_json
from rafka.cli.receipts.files import DOCUMENT_FILE, head_in, read_document
from rafka.cli.terminal.output import show_json
from rafka.client.receipts import (
    InvalidProof,
    tenant_of,
    trusted_keys,
    verify_consistency,
    verify_head,
    verify_receipt,
    verify_topic,
)
from rafka.core.receipts.documents import ProofDocument

UNTRUSTED: Final = 3
"""The exit code for a document that is valid, but signed by a key that the user does not trust."""


def _read_keys(_ctx: click.Context, _param: click.Parameter, keys: tuple[str, ...]) -> set[str]:
    if not all(re.fullmatch("[0-9a-fA-F]{64}", key) for key in keys):
        raise click.BadParameter("a key is 64 hexadecimal digits; a file of keys goes with --keys")
    return {key.lower() for key in keys}


@click.command(cls=Command, examples=["rafka verify -"])
@click.argument("file", type=DOCUMENT_FILE)
@click.option(
    "--keys",
    "key_file",
    type=DOCUMENT_FILE,
    metavar="FILE",
    envvar="RAFKA_RECEIPT_KEYS",
    show_envvar=True,
    help="Trust the keys that `rafka receipt --keys` has printed.",
)
@click.option(
    "--key", "keys", multiple=True, metavar="HEX", callback=_read_keys, help="Trust this key. Repeatable."
)
@click.option(
    "--earlier",
    type=DOCUMENT_FILE,
    metavar="FILE",
    help="The document whose head a consistency proof extends.",
)
@click.option("--topic-id", metavar="ID", help="Accept only the topic with this id: names are not unique.")
@click.option(
    "--tenant-id",
    type=click.IntRange(0),
    metavar="N",
    help="Accept only this tenant's topics; 0 means topics outside any tenant. The default is the tenant of --keys.",
)
@with_encoding("the files")
@with_json
def verify(
    *,
    file: str,
    key_file: str | None,
    keys: set[str],
    earlier: str | None,
    topic_id: str | None,
    tenant_id: int | None,
    as_json: bool,
) -> None:
    """Check a receipt, a head or a consistency proof, as `rafka receipt` prints them. FILE may be -.

    Exit codes: 0 it is valid, 1 it is not, 2 usage error, 3 it is otherwise valid but its key is not trusted.
    """
    document = read_document(file)
    heads = [head_in(document, file)]
    if (document["type"] == "consistency") != (earlier is not None):
        raise click.UsageError("a consistency proof needs --earlier, and no other document takes it")
    if earlier is not None:
        heads.append(head_in(read_document(earlier), earlier))
    if key_file is not None:
        listed = read_document(key_file)
        listed_keys = trusted_keys(listed)
        if listed["cluster"] == heads[0]["cluster"]:
            keys = keys | listed_keys
            if topic_id is None and tenant_id is None:
                _check_tenant(file, heads[0], listed)
    signers = [head["key"] for head in heads]
    # The signatures are checked against the documents' own keys. Whether those are trusted is a separate result.
    try:
        statement = _checked(document, heads, signers)
        verify_topic(heads[0], topic_id=topic_id, tenant_id=tenant_id)
    except InvalidProof as error:
        raise InvalidProof(f"{file} is not valid: {error}") from None
    untrusted = sorted(set(signers) - keys)
    if as_json:
        topic = {"topic_id": heads[0]["topic_id"], "tenant_id": tenant_of(heads[0])}
        show_json({"valid": not untrusted, "statement": statement, "untrusted_keys": untrusted, **topic})
    elif untrusted:
        advice = "give --keys, from `rafka receipt --keys` on a cluster that you trust"
        click.echo(f"not trusted: anyone could have made the key {untrusted[0]}; {advice}", err=True)
    else:
        click.echo(f"valid: {statement}")
        if topic_id is None:
            click.echo(f"the topic's id is {heads[0]['topic_id']}; --topic-id demands one", err=True)
    if untrusted:
        raise click.exceptions.Exit(UNTRUSTED)


def _check_tenant(file: str, head: ProofDocument, keys: ProofDocument) -> None:
    """Refuse a topic of any tenant other than the one that fetched the list of keys. Older lists name no tenant."""
    try:
        verify_topic(head, tenant_id=keys.get("tenant_id"))
    except InvalidProof as error:
        advice = f"if you mean that topic, give --tenant-id {tenant_of(head)}"
        raise InvalidProof(f"{file} is not valid with these keys: {error}; {advice}") from None


def _checked(document: ProofDocument, heads: list[ProofDocument], keys: list[str]) -> str:
    """Verify a document, and return what it states."""
    head = heads[0]
    partition = f"{head['topic']}-{head['partition']}"
    if tenant := tenant_of(head):
        partition = f"tenant {tenant}'s {partition}"
    if document["type"] == "receipt":
        verify_receipt(document, keys)
        what = (
            "the enclosed record"
            if document.get("record")
            else f"the record with the hash {document['hash']}"
        )
        return f"{partition} has {what} at offset {document['offset']}"
    if document["type"] == "consistency":
        verify_consistency(document, heads[1], keys)
        return f"{partition} before offset {head['end']} extends what it was before offset {heads[1]['end']}"
    verify_head(head, keys)
    return f"{partition} has the root {head['root']} from offset {head['start']} to before {head['end']}"
