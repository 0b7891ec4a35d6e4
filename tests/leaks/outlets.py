"""The ways out. Each function yields a name and the content for every place of one kind."""

from contextlib import contextmanager, suppress
from urllib.parse import quote

import httpx2

from rafka.testing.log import RECENT
from rafka.web.clients import ClusterAccess
from rafka.web.console.app import VIEWS, console_app
from rafka.web.console.settings import ConsoleSettings
from rafka.web.rest.app import rest_app
from tests.leaks.clusters import PASSWORD
from tests.web.console.support import Page
from tests.web.support import served

RECORD_PAGES = (
    *("", "?format=hex&key_format=hex", "/tail?seen=0.0-0", "/download", "/download?csv=on"),
    *("/0/0", "/0/0/download", "/0/0/why", "/produce?partition=0&offset=0"),
)


def topics(cluster, *, but=()):
    """The records of all topics, aborted ones too."""
    for topic in cluster.topics():
        if topic not in but:
            records = cluster.broker.records(topic, details=True, isolation_level="read_uncommitted")
            parts = (part for one in records for part in (one.key, one.value, *dict(one.headers).values()))
            yield f"topic {topic}", b"\n".join(filter(None, parts))


def files(folder):
    for path in sorted(folder.rglob("*")):
        with suppress(FileNotFoundError, IsADirectoryError):
            yield f"file {path.relative_to(folder.parent)}", path.read_bytes()


def diagnostics(cluster):
    """What is shared with people who may read no record: the broker's log, and a bundle with the metrics."""
    yield "the broker's log", repr(list(RECENT))
    path = cluster.site.folder / f"{cluster.name}.zip"
    cluster.attempt("bundle", "--out", path, user="admin")
    yield "the bundle", path.read_bytes()


def commands(cluster, user):
    """What a user's commands print."""
    lines = [["lineage", "--json"], ["health", "--programs"], ["sql", "SHOW VIEWS"], ["transform", "list"]]
    lines += [["dead-letters", "list"]]
    for topic in visible_topics(cluster, user):
        lines.append(["consume", topic, "--from-beginning", "--to-end", "--json"])
        lines += [["why", topic, "0", "0"], ["dead-letters", "show", topic]]
    for words in lines:
        done = cluster.attempt(*words, user=user)
        assert done.returncode != 2, done.stderr
        yield f"rafka {' '.join(words)}", done.stdout + done.stderr


def visible_topics(cluster, user):
    return cluster.logins[user].admin.list_topics(internal=True)


@contextmanager
def console(cluster, masks=()):
    """Yield the address of a console whose own user is the administrator."""
    access = ClusterAccess(cluster.broker.bootstrap, cluster.logins["admin"].cluster.security)
    settings = ConsoleSettings(access=access, needs_login=True, masks=masks, timeout_ms=60_000)
    with served(console_app(settings)) as client:
        yield client.base_url


def pages(cluster, url, user, *, queried=()):
    """The pages and downloads of a console, and its answers to SQL about the topics `queried`."""
    paths = [path for path in VIEWS if "{" not in path and not path.startswith("/login")]
    paths += [f"/pipeline?name={name}" for name in cluster.site.outputs]
    for topic in visible_topics(cluster, user):
        has_records = bool(cluster.broker.records(topic)) if topic in cluster.topics() else True
        if topic.startswith("__") or not has_records:
            paths += [f"/topics/{topic}/download"] * has_records
        else:
            paths += [f"/topics/{topic}{page}" for page in RECORD_PAGES]
            paths += [f"/views/{topic}", f"/dead-letters/{topic}"]
    with httpx2.Client(base_url=url, trust_env=False, timeout=120) as client:
        Page(client, client.get("/login")).press("Log in", user=user, password=PASSWORD, next="/log")
        for path in paths:
            response = client.get(path)
            assert response.status_code not in (303, 500), path
            yield f"page {path}", response.content
        for topic in queried:
            query = quote(f'SELECT *, _key FROM changes("{topic}")')
            yield f"SQL about {topic}", client.get(f"/sql?query={query}", headers={"x-fragment": "1"}).content


def http_answers(cluster, user):
    access = ClusterAccess(cluster.broker.bootstrap, cluster.logins["admin"].cluster.security)
    paths = ["views", "consumer-groups", "topics"]
    for topic in cluster.topics():
        paths += [f"topics/{topic}/records?from=earliest", f"views/{topic}/rows"]
    with served(rest_app(access)) as client:
        for path in paths:
            response = client.get(f"/v3/clusters/-/{path}", auth=(user, PASSWORD))
            assert response.status_code != 401, response.text
            yield f"HTTP {path}", response.content
