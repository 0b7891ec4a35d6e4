"""The names in ACLs as people type them: principals, and the subjects of a schema registry."""

import re
from typing import Final

from rafka.core.security.acl.model import EVERY_USER, USER_GROUP, WILDCARD

_TYPES: Final = {"user": "User", "group": "Group"}
_OTHER_TYPE: Final = re.compile(r"(?!User:|Group:)[A-Z][A-Za-z]*:")
_WILDCARD_HOST: Final = re.compile(r"(?:^|(?<==))\*\.")
"""A star at the start of a host name, as in a certificate for *.example.com. It is no pattern."""
_FIRST_ATTRIBUTE: Final = re.compile(r"/?(?:CN|OU|O|L|ST|C|DC|UID|STREET|EMAILADDRESS) *=")
"""The start of a certificate's subject, such as "CN="."""
_LOOSE_ATTRIBUTE: Final = re.compile(r"^/|(?<!\\), +[A-Za-z0-9.]+ *=|(?:^|(?<!\\),)[A-Z]+ +=")
"""A subject that is written with a leading slash, or with spaces after a comma or before an equals sign."""


def principal_of(text: str) -> str:
    """Read `User:NAME`, `Group:NAME` or a user's name, which may have colons."""
    principal_type, colon, name = text.partition(":")
    return (
        f"{_TYPES[principal_type.lower()]}:{name}"
        if colon and principal_type.lower() in _TYPES
        else f"User:{text}"
    )


def has_other_type(text: str) -> bool:
    """Return whether a text looks like `Role:admin`, which only a plug-in of Apache Kafka gives to a login."""
    return _OTHER_TYPE.match(text) is not None and text.partition(":")[0].lower() not in _TYPES


def why_unmatched(principal: str) -> str | None:
    """Return why an ACL's principal probably does not match the users that its author means; None if it does."""
    principal_type, _, name = principal.partition(":")
    if principal_type not in _TYPES.values() and not has_other_type(principal):
        return f"no login has the type {principal_type!r}: write {principal_of(principal)!r}"
    if not name.strip():
        return "the name is empty; '*' stands for every user"
    if name != name.strip():
        return f"the name {name!r} begins or ends with a space"
    if "," in name and "=" not in name:  # only the subject of a certificate has commas
        return f"{name!r} is taken for one name: give each name by itself"
    if principal != EVERY_USER and WILDCARD in _WILDCARD_HOST.sub("", name):
        return f"{principal!r} is not a pattern: give a whole name, or '*' alone for every user"
    if (
        not principal.startswith(USER_GROUP)
        and _FIRST_ATTRIBUTE.match(name)
        and _LOOSE_ATTRIBUTE.search(name)
    ):
        return f"a certificate gives no name like {name!r}: write it as in CN=bob,OU=x, with no slashes or added spaces"
    return None


def why_no_user(text: str) -> str | None:
    """Return why a text, where one user is meant, probably names nobody. `User:NAME` is taken at its word."""
    if text.startswith("User:"):
        return None
    if (principal := principal_of(text)).startswith(USER_GROUP) or WILDCARD in _WILDCARD_HOST.sub("", text):
        return f"{text!r} is taken for one user's name: groups and patterns do not count here"
    return why_unmatched(principal)


def user_name_of(text: str) -> str:
    """Return a user's name without the `User:` that may be typed before it."""
    return principal_of(text).removeprefix("User:")


def subject_resource(topic: str, subject: str) -> str:
    """Return the topic name by which ACLs name a subject of the registry in `topic`. No topic can have it."""
    return f"{topic}:{subject}"
