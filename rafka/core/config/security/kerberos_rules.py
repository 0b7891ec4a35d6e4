"""sasl.kerberos.principal.to.local.rules: the first rule that applies to a Kerberos principal gives the user name.

    DEFAULT                                 the first component of a principal of the default realm
    RULE:[n:format](match)s/from/to/g/L     for principals with n components; all after the brackets is optional

In the format, $0 is the realm, and $1 and $2 are the components. Source: Kafka's `KerberosShortNamer`, `KerberosRule`.
"""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from rafka.core.config.security.principal_rules import java_pattern, java_template
from rafka.core.config.setting import entries

_RULE: Final = r"RULE:\[(\d):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?"
_PRINCIPAL: Final = r"([^/@\\]+)(?:/([^/@\\]+))?@([^/@\\]+)"
"""A principal with an escaped separator does not match, so that it cannot pass for another one."""


class KerberosRule(NamedTuple):
    """One rule other than DEFAULT."""

    components: int
    name_format: str
    condition: re.Pattern[str]
    pattern: re.Pattern[str]
    template: str
    replaces_all: bool
    case: str | None

    def apply(self, parts: Sequence[str]) -> str | None:
        """Return the name for a realm and its components; None if the rule does not apply."""
        if len(parts) != self.components + 1:
            return None
        name = re.sub(r"\$(\d+)", lambda reference: parts[int(reference[1])], self.name_format)
        if not self.condition.fullmatch(name):
            return None
        name = self.pattern.sub(self.template, name, count=0 if self.replaces_all else 1)
        return {"L": name.lower(), "U": name.upper(), None: name}[self.case]


def parse_kerberos_rules(text: str) -> list[KerberosRule | None]:
    """Read a list of rules, with None for DEFAULT. Raises ValueError with the reason."""
    return [None if rule == "DEFAULT" else _rule(rule) for rule in entries(text)]


def short_name(rules: Sequence[KerberosRule | None], principal: str, default_realm: str) -> str:
    """Return the user name for a principal; "" if no rule gives a name without / and @."""
    match = re.fullmatch(_PRINCIPAL, principal)
    if match is None:
        return ""
    parts = [part for part in match.group(3, 1, 2) if part]
    default_name = match[1] if match[3] == default_realm else None
    for rule in rules:
        name = default_name if rule is None else rule.apply(parts)
        if name is not None:
            return "" if re.search("[/@]", name) else name
    return ""


def _rule(text: str) -> KerberosRule:
    match = re.fullmatch(_RULE, text)
    if match is None:
        raise ValueError(f"{text[:60]} is neither DEFAULT nor RULE:[n:format](match)s/from/to/")
    count, name_format, condition, source, target, flag, case = match.groups()
    if any(not digits or int(digits) > int(count) for digits in re.findall(r"\$(\d*)", name_format)):
        raise ValueError(f"{name_format} may use only $0 to ${count}")
    pattern = java_pattern(source or "")
    return KerberosRule(
        int(count),
        name_format,
        java_pattern(".*" if condition is None else condition),
        pattern,
        java_template(target or "", pattern),
        replaces_all=flag is not None,
        case=case,
    )
