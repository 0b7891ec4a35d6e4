"""Messages a second of CPU in the application of a template: `python bench/streams/templates.py payments`.

The application runs in this process, and its broker in another, whose CPU is not counted.
"""

import sys
import tempfile
import time
from itertools import islice
from pathlib import Path
from random import Random

from rafka.client import Producer
from rafka.io.limits import WORKER_GC, tuned_gc
from rafka.streams import Application

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from tests.cli.init.projects import imported, written
from tests.cli.process import rafka, running

MESSAGES = 30_000


def payments(generate):
    """Files of one transfer each, between 1,000 accounts."""
    accounts, chance = [generate.iban(number) for number in range(1000)], Random(1)
    for number in range(MESSAGES):
        debtor, creditor = chance.sample(accounts, 2)
        yield generate.payment_file(f"M{number}", debtor, [("E", creditor, "EUR", 1 + number)])


def trades(generate):
    return (one.encode() for one in islice(generate.session(Random(1), "run"), MESSAGES))


def measure(template, folder):
    topic, messages = {"payments": ("payments.files", payments), "trades": ("trades.log", trades)}[template]
    with imported(written(template, folder / "project")) as project, running(folder / "data") as broker:
        rafka("apply", project.folder / "topics.toml", "-b", broker.bootstrap, check=True)
        with Producer(broker.bootstrap) as producer:
            producer.send_batch(topic, list(messages(project.generate)))
        began, calm = time.process_time(), 0
        with (
            tuned_gc(WORKER_GC),
            Application(project.app.topology, broker.bootstrap, name=template, state_dir=folder) as app,
        ):
            while calm < 4:
                time.sleep(0.5)
                tasks = app.status().tasks
                calm = (
                    calm + 1
                    if tasks and all(task.lag == 0 and task.state == "running" for task in tasks)
                    else 0
                )
        print(f"{template}: {MESSAGES / (time.process_time() - began):,.0f} messages a second of CPU")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        measure(sys.argv[1], Path(scratch))
