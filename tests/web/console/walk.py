"""The stops of a walk through the console: every action that asks first, and every part that refreshes itself.

An action's story leads a person to its question, and then lets a colleague change what the question has shown. It
returns a function that reads, without the console, what the action would alter.
"""

import json
from itertools import count

from rafka.client import Acl, AclOperation, Admin, Producer, ResourceType, TopicPartition
from rafka.client.offsets import EARLIEST, LATEST
from rafka.core.config.resource_types import GROUP
from tests.cli.command import in_process
from tests.cli.process import until

LIVE_PARTS = {
    "status": "/",
    "rates": "/topics/watched/partitions",
    "load": "/brokers/1",
    "groups": "/groups",
    "group": "/group?id=watched",
    "connectors": "/connectors",
    "pipeline": "/pipeline?name=watched",
    "rows": "/views/watched",
    "live": "/topics/watched?live=on",
}
"""A page for the id of each element that refreshes itself."""
PARTS_WITHOUT_BROKER = {"lines"}
ACTIONS = {}
"""The story of each action, by its route."""
_MARKERS = count()


class Scene:
    """A person at the console of three brokers, and a colleague's clients. name: unique to one story."""

    def __init__(self, site, person, name, resources):
        self.cluster, self.console, self.registry, self.connectors = site
        self.person, self.name, self.resources = person, name, resources
        self.admin = resources.enter_context(Admin(self.cluster.bootstrap))
        self.producer = resources.enter_context(Producer(self.cluster.bootstrap))
        self.partition = TopicPartition(name, 0)

    def settle(self):
        """Wait until every broker knows all changes so far. They apply the metadata log in order."""
        self.cluster.create(f"marker-{next(_MARKERS)}", 1, 1)

    def ask(self, path, *buttons, **fields):
        """Open a page, and press some buttons. The fields are filled in before the last."""
        self.settle()
        self.person.open(self.console, path)
        for button in buttons[:-1]:
            self.person.press(button)
        for name, text in fields.items():
            self.person.tab.locator(f"[name={name}]:visible").fill(text)
        self.person.press(buttons[-1])
        self.await_question()

    def await_question(self):
        self.person.tab.locator("[name=confirmed]").wait_for(state="attached")

    def run(self, *words):
        result = in_process(*words, "-b", self.cluster.bootstrap)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def fill(self):
        """Create the story's topic, with two records."""
        self.cluster.create(self.name, 1)
        for value in (b"a", b"b"):
            self.producer.send(self.name, value, partition=0)

    def create_again(self):
        self.admin.delete_topic(self.name)
        self.settle()
        self.fill()

    def offsets(self):
        return [
            self.admin.list_offsets({self.partition: end})[self.partition].offset
            for end in (EARLIEST, LATEST)
        ]

    def commit(self, offset):
        self.admin.alter_group_offsets(self.name, {self.partition: offset})


def story(route):
    return lambda function: ACTIONS.setdefault(route, function)


def _topic_story(button):
    def tell(scene):
        scene.fill()
        scene.ask(f"/topics/{scene.name}/settings", button)
        scene.create_again()
        return scene.offsets

    return tell


def _group_story(*buttons):
    def tell(scene):
        scene.fill()
        scene.commit(1)
        scene.ask(f"/group?id={scene.name}", *buttons)
        scene.commit(2)
        return lambda: scene.admin.group_offsets(scene.name)

    return tell


def _letter_story(button):
    def tell(scene):
        queue = f"{scene.name}.dlq"
        scene.fill()
        scene.cluster.create(queue, 1)
        origin = {"topic": scene.name.encode(), "partition": b"0", "offset": b"0"}
        headers = {f"__connect.errors.{name}": text for name, text in origin.items()}
        scene.producer.send(queue, b"a", headers=headers)
        scene.ask(f"/dead-letters/{queue}", button)
        scene.run("dead-letters", "redrive", queue, "--yes")
        scene.producer.send(queue, b"b", headers=headers)
        return lambda: (scene.offsets(), scene.run("dead-letters", "list", "--json"))

    return tell


def _connector_story(*buttons, **fields):
    def tell(scene):
        scene.connectors[scene.name] = {"topics": "first"}
        scene.ask(f"/connector?name={scene.name}", *buttons, **fields)
        scene.connectors[scene.name] = {"topics": "a colleague's"}
        return lambda: json.dumps(scene.connectors)

    return tell


ACTIONS |= {
    "/topics/{topic}/delete": _topic_story("Delete topic"),
    "/topics/{topic}/empty": _topic_story("Delete records"),
    "/group/reset": _group_story("Reset offsets", "Preview"),
    "/group/delete": _group_story("Delete group"),
    "/group/delete-offsets": _group_story("Delete offsets", "Continue"),
    "/dead-letters/{topic}": _letter_story("Redrive all"),
    "/dead-letters/{topic}/{partition}/{offset}": _letter_story("Redrive"),
    "/dead-letters/{topic}/dismiss": _letter_story("Dismiss all"),
    "/dead-letters/{topic}/{partition}/{offset}/dismiss": _letter_story("Dismiss"),
    "/connector": _connector_story("Edit settings", "Preview", config='{"topics": "mine"}'),
    "/connector/{action}": _connector_story("Delete"),
}


@story("/topics/{topic}/partitions")
def _add_partitions(scene):
    scene.fill()
    scene.ask(f"/topics/{scene.name}/partitions", "Add partitions", "Continue", count="3")
    scene.admin.create_partitions(scene.name, 2)
    return lambda: len(scene.admin.describe_topic(scene.name).partitions)


def _change_setting(scene, path, value):
    scene.settle()
    scene.person.open(scene.console, path)
    scene.person.tab.locator(".edit summary").first.click()
    scene.person.tab.locator("[name=value]:visible").fill(value)
    scene.person.press("Change")
    scene.await_question()


@story("/topics/{topic}/settings")
def _topic_setting(scene):
    scene.fill()
    _change_setting(scene, f"/topics/{scene.name}/settings?q=max.message.bytes", "5000")
    scene.admin.alter_configs(scene.name, {"max.message.bytes": "9000"})
    return lambda: scene.admin.describe_configs(scene.name)


@story("/group/settings")
def _group_setting(scene):
    scene.fill()
    scene.commit(1)
    _change_setting(scene, f"/group/settings?id={scene.name}&q=consumer.session.timeout.ms", "50000")
    scene.admin.alter_configs(scene.name, {"consumer.session.timeout.ms": "55000"}, GROUP)
    return lambda: scene.admin.describe_configs(scene.name, GROUP)


@story("/topics/{topic}/upload")
def _upload(scene):
    scene.fill()
    scene.person.open(scene.console, f"/topics/{scene.name}/produce")
    scene.person.tab.set_input_files(
        "[type=file]", {"name": "a.txt", "mimeType": "text/plain", "buffer": b"c"}
    )
    scene.person.press("Send file")
    scene.await_question()
    scene.create_again()
    return scene.offsets


@story("/topics/{topic}/{partition}/{offset}/again")
def _produce_again(scene):
    scene.fill()
    scene.ask(f"/topics/{scene.name}/0/0", "Produce again")
    scene.create_again()
    return scene.offsets


@story("/transactions/abort")
def _abort(scene):
    scene.fill()
    producer = scene.resources.enter_context(Producer(scene.cluster.bootstrap, transactional_id=scene.name))
    with producer.transaction():
        producer.send(scene.name, b"first")
        scene.ask(f"/transactions?q={scene.name}", "Abort")
    scene.resources.enter_context(producer.transaction())
    producer.send(scene.name, b"second")
    return lambda: scene.admin.describe_transaction(scene.name).state


@story("/schema/delete")
def _delete_subject(scene):
    versions = f"/subjects/{scene.name}/versions"

    def register(kind):
        until(
            lambda: scene.registry.post(versions, json={"schema": f'"{kind}"'}).is_success, "it is registered"
        )

    register("int")
    scene.ask(f"/schema?subject={scene.name}", "Delete subject")
    register("long")
    return lambda: scene.registry.get(versions).json()


def _rule(scene):
    return Acl(f"User:{scene.name}", AclOperation.READ, ResourceType.TOPIC, scene.name)


@story("/acls")
def _add_acl(scene):
    scene.ask("/acls", "New ACL", "Continue", principal=scene.name, name=scene.name)
    scene.admin.create_acls([_rule(scene)])
    return lambda: sorted(scene.admin.describe_acls())


@story("/acls/delete")
def _delete_acl(scene):
    scene.admin.create_acls([_rule(scene)])
    scene.ask(f"/acls?user={scene.name}", "Delete")
    scene.admin.delete_acls([_rule(scene)])
    return lambda: sorted(scene.admin.describe_acls())


@story("/users/delete")
def _delete_user(scene):
    scene.console.go("/users").press("Save", name=scene.name, password="made up")
    scene.ask(f"/users?q={scene.name}", "Delete")
    scene.run("user", "delete", scene.name)
    return lambda: scene.run("user", "list")


def _set_quota(scene, limit):
    scene.admin.alter_client_quotas({"user": scene.name}, {"producer_byte_rate": limit})
    return lambda: scene.admin.describe_client_quotas({"user": scene.name})


@story("/quotas")
def _quota(scene):
    scene.ask("/quotas", "Set a quota", "Continue", user=scene.name, limit="5000")
    return _set_quota(scene, 9000)


@story("/quotas/delete")
def _remove_quota(scene):
    _set_quota(scene, 5000)
    scene.ask(f"/quotas?q={scene.name}", "Remove")
    return _set_quota(scene, 9000)
