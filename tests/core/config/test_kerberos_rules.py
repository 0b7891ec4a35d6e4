"""The rules that turn Kerberos principals into user names."""

import pytest

from rafka.core.config.security.kerberos_rules import parse_kerberos_rules, short_name


@pytest.mark.parametrize(
    ("rules", "principal", "name"),
    [
        ("DEFAULT", "alice@HOME", "alice"),
        ("DEFAULT", "kafka/host@HOME", "kafka"),
        ("DEFAULT", "alice@OTHER", ""),
        ("DEFAULT", "a/b/c@HOME", ""),
        ("DEFAULT", r"a\/b@HOME", ""),
        ("RULE:[1:$1@$0](.*@OTHER)s/@.*//,DEFAULT", "alice@OTHER", "alice"),
        ("RULE:[1:$1@$0](.*@OTHER)s/@.*//,DEFAULT", "alice@OTHERS", ""),
        ("RULE:[1:$1@$0],DEFAULT", "alice@HOME", ""),
        ("RULE:[1:one],RULE:[2:$2-$1]/U", "app/host@OTHER", "HOST-APP"),
        (r"RULE:[1:$1](App\..*)s/App\.(.*)/$1/g/L", "App.Billing@HOME", "billing"),
        ("RULE:[1:$1]s/a/o/", "banana@HOME", "bonana"),
        ("RULE:[1:$1]s/a/o/g", "banana@HOME", "bonono"),
    ],
)
def test_the_first_rule_that_applies_gives_the_name(rules, principal, name):
    assert short_name(parse_kerberos_rules(rules), principal, "HOME") == name
