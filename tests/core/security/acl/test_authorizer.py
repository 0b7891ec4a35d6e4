"""The indexed authorizer agrees with a scan of all ACLs, whatever was added and removed before."""

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.config.security.authorization import AuthorizationSettings
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError
from rafka.core.metadata.image import Image
from rafka.core.metadata.snapshot import records_of_image, restore
from rafka.core.security.acl.authorizer import Authorizer, host_matches
from rafka.core.security.acl.index import AclIndex
from rafka.core.security.acl.model import (
    Acl,
    AclFilter,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.security.acl.names import principal_of, why_unmatched
from rafka.core.security.acl.wire import acl_fields
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.core.stored.remove_access_control_entry_record import RemoveAccessControlEntryRecord

TOPIC, HOST = ResourceType.TOPIC, "10.0.0.1"
NAMES = ["a", "ab", "abc", "b", "*", "*a"]
ASKED = [AclOperation[name] for name in ("WRITE", "DESCRIBE", "ALTER_CONFIGS", "DESCRIBE_CONFIGS")]
ACLS = st.lists(
    st.tuples(
        *map(
            st.sampled_from,
            (
                ["User:alice", "User:*", "User:bob", "Group:*", "Group:a", "Group:b"],
                [*ASKED, AclOperation.ALL],
                [TOPIC, TOPIC, ResourceType.GROUP],
                NAMES,
                [PatternType.LITERAL, PatternType.PREFIXED],
                ["*", HOST, "10.0.0.0/24", "10.0.1.0/24"],
                [AclPermission.ALLOW, AclPermission.DENY],
            ),
        )
    ).map(Acl._make),
    max_size=12,
)


GROUPS = st.sampled_from([(), ("Group:a",), ("Group:a", "Group:b"), None])


def scanned(acls, operation, name, is_open, groups=()):
    covering = list(
        filter(AclFilter(resource_type=TOPIC, name=name, pattern_type=PatternType.MATCH).matches, acls)
    )
    own = {
        (one.permission.name, one.operation.name)
        for one in covering
        if one.host != "10.0.1.0/24"
        and (
            one.principal in ("User:alice", "User:*", *(groups or ()))
            or (groups is None and (one.principal[:5], one.permission.name) == ("Group", "DENY"))
        )
    }
    stronger = {"DESCRIBE": "WRITE", "DESCRIBE_CONFIGS": "ALTER_CONFIGS"}.get(operation.name)
    if own & {("DENY", operation.name), ("DENY", "ALL")}:
        return False
    return any(("ALLOW", one) in own for one in (operation.name, "ALL", stronger)) or (
        is_open and not covering
    )


@given(ACLS, ACLS, st.booleans(), GROUPS)
def test_the_index_decides_as_a_scan_does_also_after_a_snapshot(kept, removed, is_open, groups):
    image, restored = Image(1, {}, ""), Image(2, {}, "")
    authorizers = [
        Authorizer(one.acls, AuthorizationSettings(True, ("User:bob",), is_open)) for one in (image, restored)
    ]

    def fill_caches():
        for authorizer, operation in product(authorizers, ASKED):
            authorizer.decide("User:alice", HOST, operation, TOPIC, "abc")

    for number, acl in enumerate(removed + kept):
        for one in (image, restored):
            one.apply(AccessControlEntryRecord(id=number.to_bytes(16), **acl_fields(acl)))
        fill_caches()
    for number in range(len(removed)):
        image.apply(RemoveAccessControlEntryRecord(id=number.to_bytes(16)))
    restore(restored, records_of_image(image), image.offset)
    for authorizer, operation, name in product(authorizers, ASKED, [*NAMES, "abz", ""]):
        is_allowed, rule = authorizer.decide("User:alice", HOST, operation, TOPIC, name, groups)
        assert is_allowed == scanned(kept, operation, name, is_open, groups)
        assert not isinstance(rule, Acl) or (
            rule in kept and is_allowed == (rule.permission == AclPermission.ALLOW)
        )
        assert authorizer.allows("User:bob", HOST, operation, TOPIC, name)


@given(ACLS, st.booleans(), GROUPS)
def test_a_right_on_any_topic_means_that_some_name_has_it(acls, is_open, groups):
    authorizer = Authorizer(AclIndex(acls), AuthorizationSettings(True, (), is_open))
    expected = any(
        scanned(acls, AclOperation.WRITE, name + end, is_open, groups)
        for name in ("", *NAMES)
        for end in ("", "z")
    )
    assert authorizer.allows_any("User:alice", HOST, AclOperation.WRITE, TOPIC, groups) == expected


@given(st.ip_addresses(network="10.0.0.0/8") | st.ip_addresses(network="2001:db8::/32"), st.data())
def test_a_range_covers_the_addresses_that_share_its_leading_bits(address, data):
    length, bit = (data.draw(st.integers(low, address.max_prefixlen)) for low in (0, 1))
    other = type(address)(int(address) ^ 1 << address.max_prefixlen - bit)
    assert host_matches(f"{address}/{length}", str(other)) == (bit > length)


@pytest.mark.parametrize(
    ("pattern", "host", "matches"),
    [
        ("0:0:0:0:0:0:0:1", "::1", True),
        ("10.0.0.0/8", "::ffff:10.1.2.3", True),
        ("::ffff:10.1.2.3", "10.1.2.3", True),
        ("fe80::1", "fe80::1%eth0", True),
        ("::/0", "10.0.0.1", False),
        ("localhost", "127.0.0.1", False),
        ("0.0.0.0/0", "", False),
    ],
)
def test_addresses_match_in_any_spelling(pattern, host, matches):
    assert host_matches(pattern, host) == matches


@pytest.mark.parametrize(
    ("name", "text", "why"),
    [
        ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer", "StandardAuthorizer"),
        ("super.users", "admin", "as in User:admin"),
        ("super.users", "User:a, User:b", "semicolons"),
    ],
)
def test_a_setting_that_would_not_work_is_refused(name, text, why):
    with pytest.raises(ConfigError, match=why):
        Settings.from_pairs({name: text})


def test_super_users_are_separated_by_semicolons():
    settings = Settings.from_pairs({"super.users": "User:CN=a,O=b ; User:c;"})
    assert settings.authorization.super_users == ("User:CN=a,O=b", "User:c")


def test_many_checks_take_one_pass_over_the_acls_of_a_user(monkeypatch):
    acls = [Acl("User:alice", AclOperation.WRITE, TOPIC, "a", host=f"192.0.2.{n}") for n in range(100)]
    compared = []
    monkeypatch.setattr(f"{Authorizer.__module__}.host_matches", lambda pattern, _: compared.append(pattern))
    authorizer = Authorizer(AclIndex(acls), AuthorizationSettings(True, (), False))
    assert not authorizer.allows_any("User:alice", HOST, AclOperation.WRITE, TOPIC)
    assert len(compared) == len(acls)
    assert not any(authorizer.allows("User:alice", HOST, AclOperation.WRITE, TOPIC, "a") for _ in range(9))
    assert len(compared) == 2 * len(acls)


def test_a_cached_decision_is_for_one_host_and_ends_with_a_change():
    allow = Acl("User:alice", AclOperation.WRITE, TOPIC, "a", host=HOST)
    index, second = AclIndex([allow]), b"2" * 16
    authorizer = Authorizer(index, AuthorizationSettings(True, (), False))

    def allowed():
        return [authorizer.allows("User:alice", host, allow.operation, TOPIC, "a") for host in (HOST, "::1")]

    assert allowed() == [True, False]
    index.apply(AccessControlEntryRecord(id=second, **acl_fields(allow._replace(host="*"))), 1)
    assert allowed() == [True, True]
    index.apply(RemoveAccessControlEntryRecord(id=second), 2)
    assert allowed() == [True, False]


@pytest.mark.parametrize(
    "name",
    [
        "*",
        "a:b:c",
        "Group:CN=a, OU=b",
        "CN=*.example.com,O=x",
        "*.example.com",
        "CN=Doe\\, J=1,O=Acme Inc",
        "a, b=c",
    ],
)
def test_a_name_that_a_login_can_have_is_taken(name):
    assert why_unmatched(principal_of(name)) is None


@pytest.mark.parametrize(
    "name", ["svc-*", "CN=*", "bob ", "CN=bob, OU=x", "CN = bob", "/C=DE/CN=bob", "group:"]
)
def test_a_name_that_means_something_else_is_noticed(name):
    assert why_unmatched(principal_of(name))
