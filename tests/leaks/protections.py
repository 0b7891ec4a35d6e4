"""The ways to protect a value. Each plants the secret, and names the places in which it promises its absence."""

import json
import re
from math import inf

from rafka.client import Acl, AclOperation, ResourceType
from rafka.core.security.acl.model import AclPermission, PatternType
from tests.leaks import outlets
from tests.leaks.clusters import Rows
from tests.leaks.programs import CHAIN_PREFIXES, failing_transform, run_pipeline
from tests.leaks.secret import address

IDS = tuple(range(1, 8))
TENANT = 126
"""The resource type of a tenant's settings."""


def person(number):
    return {"id": number, "email": address(number), "city": "Oslo"}


def allow(cluster, user, operations, kind, name):
    acls = [Acl(f"User:{user}", AclOperation[operation], kind, name) for operation in operations.split()]
    cluster.logins["admin"].admin.create_acls(acls)


class Protection:
    """The topic `people`, without any protection."""

    excluded_programs = ()
    may_type_secret = False
    """Whether the promise also covers a query that has the secret as a literal."""
    may_refuse = False
    """Whether a program may refuse to run, in order to keep the promise."""
    keeps_secret = True
    """Whether the chain's topics have the secret for those who may read it."""

    def plant(self, cluster, **configs):
        cluster.owner.admin.create_topic("people", 1, configs=configs)
        for number in IDS:
            cluster.owner.producer.send("people", json.dumps(person(number)), key=self.key_of(number))
        return Rows(cluster, "people", "email", IDS)

    def key_of(self, number):
        return address(number)

    def places(self, site, last):
        """Yield the name and content of each place that must lack the secret. `last` is the end of the chain."""
        raise NotImplementedError


class ConsoleMask(Protection):
    """The administrator uses the console, and so does a user who may read only the end of the chain."""

    may_type_secret = True

    def __init__(self, mask):
        self.mask = mask

    def places(self, site, last):
        allow(last.cluster, "outsider", "READ", ResourceType.TOPIC, last.topic)
        for cluster in site.clusters:
            with outlets.console(cluster, [self.mask]) as url:
                is_last = cluster is last.cluster
                yield from outlets.pages(cluster, url, "admin", queried=[last.topic] * is_last)
                if is_last:
                    yield from outlets.pages(cluster, url, "outsider")


class HidingPipeline(Protection):
    """A pipeline hides the field, but fails at one record before it does. It reads a file or a topic."""

    keeps_secret = False

    def __init__(self, transform, *, reads_file, has_letters=True):
        self.transform, self.reads_file, self.has_letters = transform, reads_file, has_letters

    def key_of(self, number):
        return str(number)

    def plant(self, cluster):
        site = cluster.site
        rows = Rows(cluster, "people", "email", IDS)
        source = '{ type = "topic", topic = "people" }'
        if self.reads_file:
            lines = [json.dumps(person(number)) for number in IDS] + [f'{{"email": "{address(0)}", cut']
            (site.folder / "people.jsonl").write_text("\n".join(lines) + "\n")
            source = '{ type = "file", path = "../people.jsonl" }'
        else:
            super().plant(cluster)
        transforms = [failing_transform(site, "public", rows), self.transform]
        if not self.has_letters:
            run_pipeline(cluster, "public", source, transforms, has_letters=False)
            site.outputs["the run that has stopped"] = site.outputs["public"]
        run_pipeline(cluster, "public", source, transforms, has_letters=True)
        assert len(cluster.records("public.dlq")) == 1 + self.reads_file, site.outputs
        return rows._replace(topic="public", column="city", ids=IDS[:-1])

    def places(self, site, last):
        yield from ((f"the output of {name}", text) for name, text in site.outputs.items())
        yield from outlets.files(site.workers)
        for cluster in site.clusters:
            yield from outlets.topics(cluster, but=["people", "east.people"])
            if self.reads_file:
                yield from outlets.files(cluster.folder)


class EncryptedTopic(Protection):
    may_refuse = True

    def plant(self, cluster):
        return super().plant(cluster, **{"encryption.key": "main"})

    def places(self, site, last):
        for cluster in site.clusters:
            yield from outlets.files(cluster.folder)


class DenyingAcls(Protection):
    """The outsider may read and describe everything, but for the records of the chain's topics."""

    def places(self, site, last):
        for cluster in site.clusters:
            allow(cluster, "outsider", "DESCRIBE DESCRIBE_CONFIGS", ResourceType.CLUSTER, "kafka-cluster")
            for kind in (ResourceType.TOPIC, ResourceType.GROUP):
                allow(cluster, "outsider", "READ DESCRIBE DESCRIBE_CONFIGS", kind, "*")
            yield from _seen_by_outsider(cluster)

    def plant(self, cluster):
        cluster.site.on_new_cluster = self._deny
        self._deny(cluster)
        return super().plant(cluster)

    def _deny(self, cluster):
        allow(cluster, "outsider", "READ", ResourceType.TOPIC, "*")
        denial = Acl("User:outsider", AclOperation.READ, ResourceType.TOPIC, "", PatternType.PREFIXED)
        acls = [denial._replace(name=prefix, permission=AclPermission.DENY) for prefix in CHAIN_PREFIXES]
        cluster.logins["admin"].admin.create_acls(acls)


class Tenant(Protection):
    """The chain runs in one tenant, and the outsider is the administrator of another."""

    excluded_programs = ("mirror",)
    may_type_secret = True

    def plant(self, cluster):
        for user in ("owner", "outsider"):
            members = {"id": "new", "users": f"User:{user}", "admins": f"User:{user}"}
            cluster.logins["admin"].admin.alter_configs(f"of-{user}", members, kind=TENANT)
        cluster.owner = cluster.logins["owner"]
        cluster.owner.admin.create_topic("probe", 1)
        (probe,) = (topic for topic in cluster.topics() if topic.endswith("probe"))
        cluster.prefix = probe.removesuffix("probe")
        return super().plant(cluster)

    def places(self, site, last):
        cluster = last.cluster
        # The outsider has topics of the same names.
        for topic in {"people", last.topic}:
            cluster.logins["outsider"].admin.create_topic(topic, 1)
        yield from _seen_by_outsider(cluster)


def _seen_by_outsider(cluster):
    yield from outlets.commands(cluster, "outsider")
    yield from outlets.http_answers(cluster, "outsider")
    with outlets.console(cluster) as url:
        yield from outlets.pages(cluster, url, "outsider")


class Erasure(Protection):
    """All persons are erased, with --follow.

    A topic may keep the secret only if the command fails, and names that topic or its program. If a program has given
    the records other keys, the user must erase those, so the report stands for the rest of the chain too.
    """

    excluded_programs = ("mirror",)

    def places(self, site, last):
        cluster = last.cluster
        keys = [word for number in IDS for word in ("--key", address(number))]
        done = cluster.attempt("erase", "people", *keys, "--follow", "--json", "--wait", "10s")
        assert done.returncode in (0, 3), done.stderr
        report = json.loads(done.stdout)
        yield "the report", done.stdout + done.stderr
        copies = report["copies"] + report.get("possible_copies", [])
        names = [copy["copy"] for copy in copies if copy["state"] != "done" and done.returncode == 3]
        rekeyed = [_step_of(name) for name in names if name.startswith("other keys in")]
        first_rekeyed = min(rekeyed, default=inf)
        excused = [
            topic
            for topic in cluster.topics()
            if _step_of(topic) >= first_rekeyed
            or (rekeyed and topic == "rafka-transform-logs")
            or f"topic {topic}" in names
            or any(topic.startswith(name.removeprefix("application ") + "-") for name in names)
        ]
        yield from ((f"{place} ({names})", data) for place, data in outlets.topics(cluster, but=excused))
        if done.returncode == 0:  # backups keep their objects until they expire, as the report says
            yield from (place for place in outlets.files(cluster.folder) if "/backups/" not in place[0])


def _step_of(name):
    """Return the position in the chain of the program that a name belongs to, or -1."""
    match = re.search(r"\bp(\d)", name)
    return int(match[1]) if match else -1


MASK = '{ type = "mask", fields = ["email"] }'
SELECT = '{ type = "select", without = ["email"] }'
ENCRYPT = '{ type = "encrypt", person = "id", fields = ["email"], master_keys = { file = "../rafka.keys" } }'
PROTECTIONS = {
    "console_mask": ConsoleMask("email"),
    "console_topic_mask": ConsoleMask("people:email"),
    "mask": HidingPipeline(MASK, reads_file=True),
    "select": HidingPipeline(SELECT, reads_file=False, has_letters=False),
    "encrypt": HidingPipeline(ENCRYPT, reads_file=True),
    "encrypted_topic": EncryptedTopic(),
    "acl": DenyingAcls(),
    "tenant": Tenant(),
    "erasure": Erasure(),
}
