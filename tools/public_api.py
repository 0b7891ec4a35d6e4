"""The modules whose `__all__` is the public Python API. A change needs an upgrade step, and the site documents them."""

PUBLIC = [
    "rafka.client",
    *(f"rafka.client.{name}" for name in ("aio", "blocking", "on_trio", "errors", "outputs", "receipts")),
    "rafka.connect",
    "rafka.connect.hl7",
    "rafka.connect.testing",
    "rafka.jobs",
    "rafka.native",
    "rafka.native.aio",
    "rafka.native.on_trio",
    "rafka.objects",
    "rafka.serdes",
    *(f"rafka.sim.{name}" for name in ("check.history", "check.reader", "profile", "run", "shrink")),
    "rafka.streams",
    "rafka.testing",
    "rafka.testing.issuer",
]
