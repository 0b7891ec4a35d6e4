"""Verifies the proof documents about a partition's hash tree.

A *head* is the signed root of the tree, whose leaves are batches. A *receipt* proves that a record is in a batch
and the batch in the tree. A *consistency proof* shows that a later head extends an earlier one. A document may come
from anyone, so its fields are checked before they are used.
"""

import json
import re
from base64 import urlsafe_b64decode
from binascii import Error, a2b_base64
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Final

from rafka.client.errors import ClientError
from rafka.core.receipts.documents import VERSION, ProofDocument, head_statement, record_statement
from rafka.core.receipts.merkle import EMPTY_ROOT, is_consistent, is_included
from rafka.core.record.hashing import record_hash
from rafka.core.tenant.names import owner_of_topic_id
from rafka.core.types import Uuid

DOCUMENT_BYTES_MAX: Final = 512 << 20
"""Room for the largest record in base64."""
_PATH_MAX: Final = 128
"""The most hashes in a path of a proof."""


class InvalidProof(ClientError):
    """A document does not prove what it states."""


class MalformedProof(InvalidProof):
    """A document is not in the format."""


class UntrustedKey(InvalidProof):
    """A document is signed with a key that is not among the trusted ones."""


TrustedKeys = Collection[str] | Mapping[str, Any]
"""Public keys in hex, or the document of `rafka receipt --keys`."""
_Shape = tuple[str, Callable[[Any], object]]
"""What a field's values must be: a description for error messages, and a test."""


def _hex(digits: int) -> _Shape:
    pattern = re.compile(f"[0-9a-f]{{{digits}}}")
    return (
        f"{digits} lower-case hexadecimal digits",
        lambda content: type(content) is str and pattern.fullmatch(content),
    )


def _is_header(content: object) -> bool:
    return (
        isinstance(content, list)
        and len(content) == 2
        and _is_text(content[0])
        and _BASE64[1](content[1]) is True
    )


def _is_text(content: object) -> bool:
    """Return whether this is a string without surrogates, which JSON allows but UTF-8 cannot encode."""
    return isinstance(content, str) and not re.search("[\ud800-\udfff]", content)


_HASH: Final = _hex(64)
_SIGNATURE: Final = _hex(128)
_NUMBER: Final[_Shape] = (
    "a whole number from 0 on",
    lambda content: type(content) is int and 0 <= content < 1 << 63,
)
_TIME: Final[_Shape] = (
    "a whole number of 64 bits",
    lambda content: type(content) is int and -1 << 63 <= content < 1 << 63,
)
_LINE: Final[_Shape] = "one line of text", lambda content: isinstance(content, str) and content.isprintable()
_OBJECT: Final[_Shape] = "an object", lambda content: isinstance(content, dict)
_BASE64: Final[_Shape] = (
    "base64 or null",
    lambda content: content is None or (isinstance(content, str) and content.isascii()),
)
_HEADERS: Final[_Shape] = (
    "a list of pairs",
    lambda content: isinstance(content, list) and all(map(_is_header, content)),
)
_PATH: Final[_Shape] = (
    "a list of hashes",
    lambda content: isinstance(content, list) and len(content) <= _PATH_MAX and all(map(_HASH[1], content)),
)
_FIELDS: Final[dict[str, dict[str, _Shape]]] = {
    "head": {
        **dict.fromkeys(("cluster", "topic", "topic_id"), _LINE),
        **dict.fromkeys(("partition", "start", "end", "size", "broker"), _NUMBER),
        "root": _HASH,
        "key": _HASH,
        "signature": _SIGNATURE,
    },
    "receipt": {
        "offset": _NUMBER,
        "hash": _HASH,
        "index": _NUMBER,
        "path": _PATH,
        "batch": _OBJECT,
        "head": _OBJECT,
    },
    "batch": {
        "index": _NUMBER,
        "leaf": _HASH,
        "count": _NUMBER,
        "root": _HASH,
        "path": _PATH,
        "signature": _SIGNATURE,
    },
    "record": {"timestamp": _TIME, "key": _BASE64, "value": _BASE64, "headers": _HEADERS},
    "consistency": {"size": _NUMBER, "root": _HASH, "path": _PATH, "head": _OBJECT},
    "keys": {"cluster": _LINE, "keys": ("a list", lambda content: isinstance(content, list))},
    "key": {"broker": _NUMBER, "key": _HASH},
}
"""The required fields of each kind of object, with their shapes."""
_TYPES: Final = ("head", "receipt", "consistency", "keys")


def parse_document(text: str | bytes) -> ProofDocument:
    """Read a head, a receipt, a consistency proof or a list of keys. Raises MalformedProof."""
    if len(text) > DOCUMENT_BYTES_MAX:
        raise MalformedProof(f"the document is larger than {DOCUMENT_BYTES_MAX >> 20} MiB")
    try:
        text = text.removeprefix("\ufeff") if isinstance(text, str) else text
        document = json.loads(text, object_pairs_hook=_without_repeats)
    except (ValueError, RecursionError) as error:
        raise MalformedProof(f"the document is not JSON: {error}") from None
    if not isinstance(document, dict) or document.get("type") not in _TYPES:
        raise MalformedProof(f"the document's type must be one of {', '.join(_TYPES)}")
    _check_document(document, document["type"])
    return document


def trusted_keys(document: Mapping[str, Any]) -> set[str]:
    """Return the public keys in a list of keys. Raises MalformedProof."""
    _check_document(document, "keys")
    if not _NUMBER[1](document.get("tenant_id", 0)):
        raise MalformedProof(f"the tenant_id of the keys must be {_NUMBER[0]}")
    for entry in document["keys"]:
        _check_fields(entry, "key")
    return {entry["key"] for entry in document["keys"]}


def key_set(keys: object) -> set[str]:
    """Return the keys in lower case. Raises MalformedProof, since a wrong argument must not look like a verdict."""
    if isinstance(keys, Mapping) and "keys" in keys:
        return trusted_keys(keys)
    candidates = list(keys) if isinstance(keys, Iterable) and not isinstance(keys, str | bytes) else [""]
    if not all(isinstance(key, str) and _HASH[1](key.lower()) for key in candidates):
        raise MalformedProof(
            "the keys must be a list of 64 hexadecimal digits each, or the parsed output of `rafka receipt --keys`"
        )
    return {key.lower() for key in candidates}


def check_head(head: object) -> None:
    """Check only that a head has its fields. Raises MalformedProof."""
    _check_document(head, "head")


def tenant_of(head: Mapping[str, Any]) -> int:
    """Return the id of the tenant whose topic a head is of, or 0. It is part of the signed topic id."""
    check_head(head)
    if not re.fullmatch("[A-Za-z0-9_-]{22}", head["topic_id"]):
        raise MalformedProof("the head's topic_id is not 16 bytes in base64url")
    return owner_of_topic_id(Uuid(urlsafe_b64decode(head["topic_id"] + "==")))


def verify_topic(
    head: Mapping[str, Any], *, topic_id: str | None = None, tenant_id: int | None = None
) -> None:
    """Check that a head belongs to the expected topic id and tenant. Raises InvalidProof.

    The topic's name alone is not enough, since a tenant's topic or a deleted topic may have the same name.
    """
    owner = tenant_of(head)
    if topic_id not in (None, head["topic_id"]):
        raise InvalidProof(f"its topic {head['topic']} has the id {head['topic_id']}, not {topic_id}")
    if tenant_id not in (None, owner):
        raise InvalidProof(
            f"its topic {head['topic']} belongs to {f'tenant {owner}' if owner else 'no tenant'}"
        )


def verify_head(head: Mapping[str, Any], keys: TrustedKeys) -> None:
    """Check that one of the keys has signed a head. Raises InvalidProof."""
    check_head(head)
    if head["key"] not in key_set(keys):
        raise UntrustedKey(f"the head is signed with the key {head['key']}, which is not trusted")
    if not _is_signed(head_statement(head), head["signature"], head["key"]):
        raise InvalidProof("the head's signature does not match its fields")
    if head["start"] + head["size"] > head["end"]:
        raise InvalidProof("the head has more batches than offsets")
    if head["size"] == 0 and head["root"] != EMPTY_ROOT.hex():
        raise InvalidProof("the head has no batches, but not the root of an empty tree")


def verify_receipt(receipt: Mapping[str, Any], keys: TrustedKeys) -> None:
    """Check that a receipt leads from its record to a head that one of the keys has signed. Raises InvalidProof."""
    _check_document(receipt, "receipt")
    batch, head = receipt["batch"], receipt["head"]
    _check_fields(batch, "batch")
    verify_head(head, keys)
    if not head["start"] <= receipt["offset"] < head["end"]:
        raise InvalidProof(f"offset {receipt['offset']} is not among the offsets of the head")
    if receipt.get("record") is not None and _hash_of(receipt) != receipt["hash"]:
        raise InvalidProof("the record does not have the receipt's hash")
    if not _leads(receipt["hash"], receipt["index"], batch["count"], receipt["path"], batch["root"]):
        raise InvalidProof("the path does not lead from the record's hash to the root of its batch")
    if not _leads(batch["leaf"], batch["index"], head["size"], batch["path"], head["root"]):
        raise InvalidProof("the path does not lead from the batch to the root of the head")
    if not _is_signed(record_statement(receipt), batch["signature"], head["key"]):
        raise InvalidProof("the batch's signature does not match the record")


def verify_consistency(proof: Mapping[str, Any], earlier: Mapping[str, Any], keys: TrustedKeys) -> None:
    """Check that the head in a consistency proof extends an earlier head. Raises InvalidProof."""
    _check_document(proof, "consistency")
    head = proof["head"]
    verify_head(earlier, keys)
    verify_head(head, keys)
    for field in ("cluster", "topic_id", "partition", "start"):
        if head[field] != earlier[field]:
            raise InvalidProof(
                f"the heads are of different trees: {field} {earlier[field]} and {head[field]}"
            )
    if proof["size"] != earlier["size"]:
        raise InvalidProof(
            f"the proof starts at size {proof['size']}, but the earlier head has {earlier['size']}"
        )
    if proof["root"] != earlier["root"]:
        cause = "an unclean election has lost records, or the log was rewritten"
        raise InvalidProof(f"the first {proof['size']} batches are not those of the earlier head: {cause}")
    path = list(map(bytes.fromhex, proof["path"]))
    if not is_consistent(
        proof["size"], bytes.fromhex(proof["root"]), head["size"], bytes.fromhex(head["root"]), path
    ):
        raise InvalidProof("the path does not lead from the earlier root to the later one")


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Refuse a repeated field: a person might read one value, and the verifier check the other."""
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise MalformedProof("an object of the document has a field twice")
    return fields


def _check_document(document: object, kind: str) -> None:
    if not isinstance(document, Mapping) or document.get("type") != kind:
        raise MalformedProof(f"a document of the type {kind} is needed here")
    if type(document.get("version")) is not int or document["version"] != VERSION:
        raise MalformedProof(f"the {kind} is not of version {VERSION}: a newer verifier may know it")
    _check_fields(document, kind)


def _check_fields(fields: object, kind: str) -> None:
    if not isinstance(fields, Mapping):
        raise MalformedProof(f"the {kind} must be an object")
    for name, (description, is_valid) in _FIELDS[kind].items():
        if name not in fields or not is_valid(fields[name]):
            raise MalformedProof(f"the {kind} needs the field {name}, as {description}")


def _hash_of(receipt: Mapping[str, Any]) -> str:
    record = receipt["record"]
    _check_fields(record, "record")
    headers = [(name, _decoded(content)) for name, content in record["headers"]]
    key, value = _decoded(record["key"]), _decoded(record["value"])
    return record_hash(receipt["offset"], record["timestamp"], key, value, headers).hex()


def _decoded(text: str | None) -> bytes | None:
    try:
        return None if text is None else a2b_base64(text, strict_mode=True)
    except Error:
        raise MalformedProof("the record's key, value and headers must be base64") from None


def _leads(leaf: str, index: int, size: int, path: list[str], root: str) -> bool:
    """Return whether a path of hashes leads from leaf number `index` to the root of a tree of `size` leaves."""
    return is_included(bytes.fromhex(leaf), index, size, list(map(bytes.fromhex, path)), bytes.fromhex(root))


def _is_signed(statement: bytes, signature: str, key: str) -> bool:
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    try:
        Ed25519PublicKey.from_public_bytes(bytes.fromhex(key)).verify(bytes.fromhex(signature), statement)
    except (InvalidSignature, ValueError):
        return False
    return True
