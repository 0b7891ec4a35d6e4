"""Which addresses and which credentials a command takes from its options, variables and profiles."""

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.cli.network import credentials
from rafka.cli.options import with_bootstrap
from rafka.cli.profile import store

FILE = """\
# from a hosted service
bootstrap.servers=SASL_SSL://{0}:1
security.protocol = SASL_SSL\x20
sasl.mechanism=PLAIN
ssl.ca.location=ca.pem
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\
    username='{0}' \\
    password='hunter2';
"""


@click.command()
@with_bootstrap
def show(bootstrap):
    security = credentials.current()
    click.echo(f"{security and security.properties['sasl.username']}@{bootstrap}")


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("file", "prod"):
        Path(name).write_text(FILE.format(name))
    assert CliRunner().invoke(rafka, "profile add prod --command-config prod").exit_code == 0
    store.use("prod")


@pytest.mark.parametrize(
    ("line", "variables", "chosen"),
    [
        ("", {}, "prod@prod:1"),
        ("-b other:1", {}, "None@other:1"),
        ("", {"BOOTSTRAP": "other:1", "PROFILE": "prod"}, "None@other:1"),
        ("-b other:1 --profile prod", {}, "prod@other:1"),
        ("--command-config file", {"BOOTSTRAP": "other:1", "SASL_USERNAME": "variable"}, "file@file:1"),
        ("--command-config file -b other:1", {}, "file@other:1"),
        ("--command-config file --profile prod", {}, "file@prod:1"),
        ("--profile prod", {"COMMAND_CONFIG": "file"}, "prod@prod:1"),
        ("", {"COMMAND_CONFIG": "file"}, "file@file:1"),
        ("", {"SASL_USERNAME": "variable"}, "variable@prod:1"),
    ],
)
def test_precedence(line, variables, chosen):
    environment = {f"RAFKA_{name}": text for name, text in variables.items()}
    assert CliRunner().invoke(show, line, env=environment).stdout == f"{chosen}\n"
    assert credentials.current() is None


def test_credentials_end_with_a_command_whose_options_are_wrong():
    assert CliRunner().invoke(rafka, "topic list --command-config file --retry-for x").exit_code == 2
    assert credentials.current() is None


def test_a_profile_works_from_any_directory():
    assert store.read("prod").security["ssl.ca.location"] == str(Path("ca.pem").absolute())


def test_a_file_from_windows_is_read_and_its_other_settings_are_named():
    Path("file").write_text(FILE.format("file") + "acks=all\nlinger.ms=5", "utf-8-sig", newline="\r\n")
    said = CliRunner().invoke(show, "--command-config file")
    assert (said.stdout, said.stderr) == (
        "file@file:1\n",
        "warning: file: commands do not use acks, linger.ms\n",
    )


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("ssl.keystore.key=-----BEGIN\nhunter2", "continues on the next"),
        (FILE.replace("\\", ""), "continues on the next"),
        ("sasl.password=hunter2", "does not use sasl.password"),
        ("config.providers=file", "config.providers"),
    ],
)
def test_a_broken_file_is_named_and_not_quoted(text, words):
    Path("client.properties").write_text(text)
    said = CliRunner().invoke(rafka, "topic list --command-config client.properties").stderr
    assert "client.properties" in said
    assert words in said
    assert "hunter2" not in said
