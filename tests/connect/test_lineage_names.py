"""How a pipeline's outside systems are named in its lineage record."""

from pathlib import Path

import pytest

from rafka.connect.pipeline.file import parse_pipeline
from rafka.connect.supervisor.lineage import system_name


@pytest.mark.parametrize(
    ("sink", "name"),
    [
        ('type = "http", url = "https://hooks.example.org:8443/T0/s3cret?token=s3cret"', "http hooks.example.org:8443"),
        ('type = "http", url = { env = "SECRET_URL" }', "http"),
        (
            'type = "postgres", host = "db", database = "shop", user = "ann", password = { env = "SECRET" }, table = "t"',
            "postgres db:5432/shop (t)",
        ),
        ('type = "s3", bucket = "lake", prefix = "raw", access_key = "AK", secret_key = { env = "SECRET" }', "s3 lake/raw"),
    ],
)  # fmt: skip
def test_a_system_is_named_without_credentials(sink, name, monkeypatch):
    monkeypatch.setenv("SECRET", "s3cret")
    monkeypatch.setenv("SECRET_URL", "https://s3cret.example.org/")
    text = f'source = {{ type = "topic", topic = "orders" }}\nsink = {{ {sink} }}'
    (task,) = parse_pipeline(Path("export.toml"), text).tasks
    assert system_name(task) == name
