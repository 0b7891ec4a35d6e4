"""The serde that encrypts chosen fields of a value with the key of the person whom the value is about.

`person_keys.py` stores the keys. Deleting a person's key makes these fields read as null. A field's name may be a
path: `address.street` is the field `street` of the object `address`.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from rafka.serdes.errors import ERASED_FIELDS, KeysUnavailable, PersonKeysError, Unreadable, Unwritable
from rafka.serdes.plain import JSON, json_serde, serde_of
from rafka.serdes.serde import Serde


class _Cipher(Protocol):
    def encrypt(self, person: str, content: bytes) -> str: ...
    def decrypt(self, text: object) -> bytes | None: ...


def _holder(fields: Any, name: str) -> tuple[dict[str, Any], str]:
    """Return the object that has a field, and its name there. In a null object every field is null."""
    if fields is None:
        return {name: None}, name
    if isinstance(fields, dict):
        if name in fields:
            return fields, name
        first, _, rest = name.partition(".")
        if rest and first in fields:
            return _holder(fields[first], rest)
    raise KeyError(name)


def _encrypted(keys: _Cipher, person: str, names: list[str], value: Any) -> Any:
    """Return a copy of a value as plain JSON, with the fields `names` encrypted for the person in the field
    `person`.
    """
    fields, name = JSON.decode(JSON.encode(value)), person
    try:
        holder, last = _holder(fields, person)
        person_id = holder[last]
        for name in names:
            holder, last = _holder(fields, name)
            if holder[last] is not None:
                if type(person_id) not in (str, int) or person_id == "":
                    raise Unwritable(f"its field {person} names no person: it must be text or a whole number")
                holder[last] = keys.encrypt(str(person_id), JSON.encode(holder[last]))
    except KeyError:
        raise Unwritable(f"it has no field {name}") from None
    return fields


def _decrypted(keys: _Cipher, names: list[str], fields: Any) -> Any:
    """Decrypt the fields `names` in place. A field whose key was deleted becomes null, and is listed in
    ERASED_FIELDS.
    """
    for name in reversed(names):
        try:
            holder, last = _holder(fields, name)
        except KeyError:
            continue  # it was written before the field was added
        if holder[last] is not None:
            try:
                content = keys.decrypt(holder[last])
            except Unreadable as error:
                raise Unreadable(f"its field {name}: {error}") from None
            holder[last] = content and JSON.decode(content)
            if content is None:
                fields[ERASED_FIELDS] = [name, *(fields.get(ERASED_FIELDS) or ())]
    return fields


def _blameless(function: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Wrap a function to raise KeysUnavailable for PersonKeysError, so that no record is set aside for a wrong key."""

    def call(argument: Any) -> Any:
        try:
            return function(argument)
        except PersonKeysError as error:
            raise KeysUnavailable(str(error)) from error

    return call


def encrypting_serde(
    keys: _Cipher, person: str, names: list[str], record: type | None, form: Serde[Any] | str
) -> Serde[Any]:
    """See `PersonKeys.serde`."""
    if not names:
        raise ValueError("name at least one field to encrypt")
    inner = serde_of(form)
    typed: Serde[Any] | None = None if record is None else json_serde(record)

    def encoder(write: Callable[[Any], bytes]) -> Callable[[Any], bytes]:
        encrypted = partial(_encrypted, keys, person, names)
        return _blameless(lambda value: write(encrypted(value)))

    def decode(data: bytes) -> Any:
        fields = _decrypted(keys, names, inner.decode(data))
        return typed.decode(JSON.encode(fields)) if typed else fields

    of_subject = inner.encoder_of_subject
    return Serde(
        f"encrypted {inner.name}",
        encoder(inner.encode),
        _blameless(decode),
        of_subject and (lambda subject: encoder(of_subject(subject))),
    )
