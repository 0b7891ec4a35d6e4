"""A node in a thread, with exactly the settings that a test gives it."""

from rafka.core.config.settings import Settings
from rafka.testing.clock import Clock
from rafka.testing.runner import Runner


class ThreadNode:
    """Starts at once, and runs until the end of its `with`. pairs: read again by `restart`."""

    def __init__(self, directory, pairs):
        self.directory, self.pairs, self.notes = directory, pairs, []
        self.start()

    def start(self):
        settings = Settings.from_pairs(self.pairs)
        self.runner = Runner(
            settings, str(self.directory), "auto", Clock(), self.notes.append, lambda node: node
        )

    def restart(self):
        self.runner.stop()
        self.start()
        self.runner.wait_until_serving()

    @property
    def address(self):
        """The first listener, once the node serves."""
        self.runner.wait_until_serving()
        return f"127.0.0.1:{self.runner.port}"

    def noted(self, name):
        return [note.fields for note in list(self.notes) if note.name == name]

    def logins(self, result):
        outcomes = self.runner.call(lambda node, _: node.context.services["authentication"].outcomes.copy())
        return sum(count for key, count in outcomes.items() if key[2] == result)

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        self.runner.kill()
