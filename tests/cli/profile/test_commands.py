"""Profiles: files that users edit, and the order of precedence."""

import json
import stat

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.cli.profile import store
from rafka.core.api.metadata_response import MetadataResponse


def ask(*words, env=None):
    return CliRunner().invoke(rafka, words, env=env)


def done(*words):
    answer = ask(*words)
    assert answer.exit_code == 0, answer.stderr
    return answer.stdout


def refused(*words):
    answer = ask(*words)
    assert answer.exit_code == 1
    return answer.stderr


def test_an_address_that_is_no_text_is_refused():
    assert "must be UTF-8" in refused("profile", "add", "prod", "--bootstrap", "a\udcff:1")
    assert store.names() == []


def test_from_the_first_profile_to_none(settings_folder):
    done("profile", "add", "prod", "--bootstrap", "a:1, b")
    done("profile", "add", "lab", "--bootstrap", "localhost")
    assert (settings_folder / "profiles" / "prod.toml").read_text() == '"bootstrap.servers" = "a:1,b:9092"\n'
    assert done("profile", "use", "prod") == "commands talk to a:1,b:9092 now\n"
    rows = json.loads(done("profile", "list", "--json"))
    assert [(row["name"], row["in_use"], row["bootstrap"]) for row in rows] == [
        ("lab", False, "localhost:9092"),
        ("prod", True, "a:1,b:9092"),
    ]
    assert "there is a profile prod already" in refused("profile", "add", "prod", "--bootstrap", "c")
    done("profile", "delete", "prod")
    assert store.in_use() is None
    assert "there is no profile prod: there is lab" in refused("profile", "use", "prod")


def test_only_its_user_may_read_a_profile(settings_folder):
    done("profile", "add", "prod", "--bootstrap", "a")
    assert stat.S_IMODE((settings_folder / "profiles" / "prod.toml").stat().st_mode) == 0o600


def test_options_override_variables_and_variables_the_profile_in_use(scripted):
    scripted.answers["MetadataRequest"] = MetadataResponse()
    there, nowhere = scripted.bootstrap, "127.0.0.1:1"
    done("profile", "add", "good", "--bootstrap", there)
    done("profile", "add", "bad", "--bootstrap", nowhere)
    listing = ["group", "list", "--retry-for", "0"]
    done("profile", "use", "bad")
    assert f"cannot connect to {nowhere}" in refused(*listing)
    assert ask(*listing, "--profile", "good").exit_code == 0
    assert ask(*listing, env={"RAFKA_PROFILE": "good"}).exit_code == 0
    assert ask(*listing, "-b", there, "--profile", "bad").exit_code == 0
    assert ask(*listing, "--profile", "good", env={"RAFKA_BOOTSTRAP": nowhere}).exit_code == 0
    both = ask(*listing, env={"RAFKA_BOOTSTRAP": there, "RAFKA_PROFILE": "bad"})
    assert (both.exit_code, both.stderr) == (
        0,
        f"warning: RAFKA_BOOTSTRAP={there} overrides RAFKA_PROFILE=bad\n",
    )


@pytest.mark.parametrize(
    "text",
    [
        'bootstrap.servers = "a:1"',
        '\ufeff# the big one\r\n[bootstrap]\r\n  servers = ["a:1"]\r\n',
        'bootstrap.servers = "a:1"\nsecurity.protocol = "plaintext"\n',
    ],
)
def test_a_file_is_read_as_people_save_it(settings_folder, text):
    (settings_folder / "profiles").mkdir(parents=True)
    (settings_folder / "profiles" / "prod.toml").write_text(text, "utf-8")
    assert store.servers_of("prod") == "a:1"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("bootstrap.servers = a:1", 'a line reads bootstrap.servers = "host:port"'),
        ("", "names no broker"),
        ('bootstrap.server = "a:1"', "there is no setting bootstrap.server"),
    ],
)
def test_what_cannot_be_obeyed_is_refused_with_the_file_named(settings_folder, text, words):
    (settings_folder / "profiles").mkdir(parents=True)
    path = settings_folder / "profiles" / "prod.toml"
    path.write_text(text, "utf-8")
    said = refused("topic", "list", "--profile", "prod")
    assert str(path) in said
    assert words in said
    assert words in done("profile", "list")


@pytest.mark.parametrize("name", ["../prod", "", ".hidden", "a/b", "a b"])
def test_a_name_is_one_for_a_file(name):
    assert "is not a valid profile name" in refused("profile", "add", name, "--bootstrap", "a")
