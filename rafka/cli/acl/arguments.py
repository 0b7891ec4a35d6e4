"""Reads ACLs from the words of a command, such as `--for alice produce orders`, and writes them as such words."""

import shlex
from collections.abc import Sequence
from typing import Final

import click

from rafka.core.config.setting import nearest
from rafka.core.metadata.topics.names import wrong_with
from rafka.core.security.acl.authorizer import network_of
from rafka.core.security.acl.model import CLUSTER_NAME, OPERATIONS, WILDCARD, Acl, AclOperation, ResourceType


def word_of(code: AclOperation | ResourceType) -> str:
    """Return an operation or a type as commands spell it."""
    return code.name.lower().replace("_", "-")


def _folded(word: str) -> str:
    return word.lower().replace("-", "").replace("_", "")


_ROLES: Final = {"produce": AclOperation.WRITE, "consume": AclOperation.READ}
_ACTIONS: Final = _ROLES | {word_of(one): one for one in AclOperation if one >= AclOperation.ALL}
_KINDS: Final = {_folded(kind.name): kind for kind in OPERATIONS}


def principal_of(text: str) -> str:
    """Return a principal; a bare name is a user's. Raises a usage error."""
    kind, colon, name = text.partition(":")
    if not (colon and kind.isalpha()):
        kind, name = "User", text
    if not name.strip():
        raise click.UsageError("the user's name is empty; '*' stands for every user")
    return f"{'User' if kind.lower() == 'user' else kind}:{name}"


def host_of(text: str) -> str:
    """Check the host of an ACL. Raises a usage error."""
    if text != WILDCARD and network_of(text) is None:
        raise click.UsageError(
            f"--host {text!r} would never match: give an IP address, or a range such as 10.0.0.0/8"
        )
    return text


def resource_of(text: str) -> tuple[ResourceType, str]:
    """Read `cluster`, `TYPE:NAME` or a topic's name. Raises a usage error."""
    if text.lower() in ("cluster", f"cluster:{CLUSTER_NAME}"):
        return ResourceType.CLUSTER, CLUSTER_NAME
    word, colon, name = text.partition(":")
    kind, name = (_KINDS.get(_folded(word)), name) if colon else (ResourceType.TOPIC, text)
    if kind is None or kind is ResourceType.CLUSTER or not name:
        forms = ", ".join(f"{word_of(one)}:NAME" for one in OPERATIONS if one is not ResourceType.CLUSTER)
        raise click.UsageError(f"{text!r} is not a resource: give a topic, cluster, or one of {forms}")
    return kind, principal_of(name) if kind is ResourceType.USER and name != WILDCARD else name


def acls_of(
    user: str, action: str, resources: Sequence[str], groups: Sequence[str], ids: Sequence[str]
) -> list[Acl]:
    """Return the literal ACLs that allow actions. groups, ids: those that the client uses. Raises a usage error."""
    operations = [_operation_of(word.strip()) for word in action.split(",")]
    rights = [(operation, *resource_of(text)) for text in resources for operation in operations]
    rights += [(AclOperation.READ, *resource_of(f"group:{name}")) for name in groups]
    rights += [(AclOperation.WRITE, *resource_of(f"transactional-id:{name}")) for name in ids]
    return [Acl(principal_of(user), *right) for right in dict.fromkeys(rights)]


def check_effective(acl: Acl, *, is_prefix: bool = False) -> None:
    """Refuse an ACL that a broker would accept, but that no request could match. Raises a usage error."""
    kind, name = acl.resource_type, acl.name
    deletes_any_topic = (acl.operation, kind) == (AclOperation.DELETE, ResourceType.CLUSTER)
    if acl.operation not in (AclOperation.ALL, *OPERATIONS[kind]) and not deletes_any_topic:
        known = ", ".join(map(word_of, OPERATIONS[kind]))
        raise click.UsageError(
            f"a {word_of(kind)} has no operation {word_of(acl.operation)}, only {known} and all"
        )
    if name.endswith(WILDCARD) and (is_prefix or name != WILDCARD):
        raise click.UsageError(
            f"{name!r} is not a pattern: give '*' alone for all names, or their start and --prefix"
        )
    if kind is ResourceType.TOPIC and name != WILDCARD and not is_prefix and (wrong := wrong_with(name)):
        raise click.UsageError(wrong)


def resource_text(acl: Acl) -> str:
    """Return the word that `resource_of` reads."""
    return (
        "cluster" if acl.resource_type is ResourceType.CLUSTER else f"{word_of(acl.resource_type)}:{acl.name}"
    )


def command_for(acl: Acl) -> str:
    """Return the shell command that adds a literal ACL for all hosts."""
    return shlex.join(
        ["rafka", "acl", "add", "--for", acl.principal, word_of(acl.operation), resource_text(acl)]
    )


def _operation_of(word: str) -> AclOperation:
    for known, operation in _ACTIONS.items():
        if _folded(known) == _folded(word):
            return operation
    raise click.UsageError(f"there is no action {word!r}: {nearest(word, _ACTIONS) or 'see --help'}")
