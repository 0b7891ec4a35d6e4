"""Uses a console without a browser, by the links and forms of its pages."""

from contextlib import contextmanager
from html.parser import HTMLParser

from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from rafka.client import Admin, ShareConsumer
from rafka.core.config.resource_types import GROUP
from rafka.web.clients import ClusterAccess
from rafka.web.console.app import console_app
from rafka.web.console.settings import ConsoleSettings
from tests.web.support import served

MARKUP = """"'></textarea></title><marquee onstart=alert(1)>{{7*7}}&amp;"""


class Page(HTMLParser):
    """text: with single spaces; rows: the cells of all tables; links: by text; forms: by the text of a button."""

    def __init__(self, client, response):
        super().__init__()
        self.client, self.status, self.html, self.url = (
            client,
            response.status_code,
            response.text,
            response.url,
        )
        self.rows, self.links, self.forms, self.attributes = [], {}, {}, {}
        self._texts, self._open, self._form = [], {}, None
        self.feed(self.html)
        self.text = " ".join("".join(self._texts).split())

    def handle_starttag(self, tag, attributes):
        assert tag != "marquee", "text has become markup"
        attributes = dict(attributes)
        self.attributes |= attributes
        self._open[tag] = attributes, len(self._texts)
        if tag == "form":
            self._form = attributes.get("action"), {}
        elif tag == "input" and attributes.get("type") not in ("checkbox", "file", "datetime-local"):
            self._form[1][attributes["name"]] = attributes["value"]
        elif tag == "option" and "selected" in attributes:
            self._form[1][self._open["select"][0]["name"]] = attributes["value"]
        elif tag == "tr":
            self.rows.append([])

    def handle_data(self, data):
        self._texts.append(data)

    def handle_endtag(self, tag):
        attributes, start = self._open[tag]
        raw = "".join(self._texts[start:])
        text = " ".join(raw.split())
        if tag == "td":
            self.rows[-1].append(text)
        elif tag == "thead":
            self.rows.pop()
        elif tag == "a":
            self.links[text] = attributes["href"]
        elif tag == "textarea":
            self._form[1][attributes["name"]] = raw[1:].replace("\n", "\r\n")
        elif tag == "button" and "type" not in attributes:
            self.forms.setdefault(text, self._form)
        elif tag in ("dt", "h2"):
            self._texts.append(" ")

    def go(self, path, /, **query):
        return Page(self.client, self.client.get(path, params=query or None, follow_redirects=True))

    def click(self, text):
        return self.go(self.links[text])

    def press(self, button, /, file=None, **fields):
        """Send the first form that has this button."""
        action, filled = self.forms[button]
        response = self.client.post(
            action, data=filled | fields, files=file and {"file": file}, follow_redirects=True
        )
        return Page(self.client, response)

    def upload(self, /, file=None, **fields):
        """Send a file, and confirm it unless it is refused."""
        page = self.press("Send file", file, **fields)
        return page.press("Send records") if "Send records" in page.forms else page

    def submit(self, button, /, **fields):
        """Send a form that only asks."""
        action, filled = self.forms[button]
        return self.go(action or self.url.path, **filled | fields)

    @property
    def values(self):
        return [row[-1] for row in self.rows]


@contextmanager
def console_of(cluster, *others, **settings):
    """Yield a console's first page that needs no broker."""
    usual = {"access": ClusterAccess(cluster.bootstrap), "timeout_ms": 60_000}
    with served(console_app(ConsoleSettings(**usual | settings), *others)) as client:
        yield Page(client, client.get("/log", follow_redirects=True))


def commit(broker, group, offsets):
    with Admin(broker.bootstrap) as admin:
        admin.alter_group_offsets(group, offsets)


def reject_all(broker, topic, group, *, copies):
    """Have a share group send a topic's records to the queue dlq.TOPIC."""
    broker.create_topic(f"dlq.{topic}", errors_deadletterqueue_group_enable="true")
    settings = {
        "share.auto.offset.reset": "earliest",
        "errors.deadletterqueue.topic.name": f"dlq.{topic}",
        "errors.deadletterqueue.copy.record.enable": str(copies).lower(),
    }
    with Admin(broker.bootstrap) as admin:
        admin.alter_configs(group, settings, GROUP)
    count = len(broker.records(topic))
    with ShareConsumer(broker.bootstrap, topic, group_id=group) as consumer:
        for _, record in zip(range(count), consumer, strict=False):
            consumer.reject(record)
    broker.wait_for(f"dlq.{topic}", count, timeout_s=60)


def connect_app(configs):
    """A stand-in for Kafka Connect with these connectors, each with a failed task.

    tests/jvm/test_connect_pages.py has the real one.
    """

    def status(name):
        running = {"state": "RUNNING", "worker_id": "127.0.0.1:8083"}
        failed = running | {
            "id": 1,
            "state": "FAILED",
            "trace": f"ConnectException: cannot log in\n\twith {configs[name]}",
        }
        return {"connector": running, "tasks": [running | {"id": 0}, failed], "type": "sink"}

    async def listing(request):
        return JSONResponse({name: {"status": status(name)} for name in configs})

    async def connector(request):
        name = request.path_params["name"]
        if request.method == "PUT":
            configs[name] = await request.json()
        return JSONResponse(status(name) if request.path_params["part"] == "status" else configs[name])

    return Starlette(
        routes=[
            Route("/connectors", listing),
            Route(
                "/connector-plugins/{plugin}/config/validate", JSONResponse({"configs": []}), methods=["PUT"]
            ),
            Route("/connectors/{name:path}/{part}", connector, methods=["GET", "PUT"]),
        ]
    )
