"""`rafka receipt` against a broker, and `rafka verify` on what it prints, whole or changed."""

import copy
import json
import stat

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.client import Producer
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.receipts.documents import head_statement
from rafka.core.receipts.signing import SigningKey
from rafka.core.tenant.names import owned_topic_id
from rafka.core.types import uuid_text


@pytest.fixture(scope="module")
def documents(cli):
    cli("topic create t -c receipts=on")
    found = {}
    with Producer(cli.bootstrap) as producer:
        for name in ("earlier", "head"):
            for _ in range(3):
                for number in range(3):
                    producer.send("t", b"%d" % number, key=b"k", headers=[("h", b"x")])
                producer.flush()
            found[name] = cli.json("receipt t 0 --head")
    return found | {"receipt": cli.json("receipt t 0 4 --with-record"), "keys": cli.json("receipt --keys")}


@pytest.fixture
def verify(documents, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, document in documents.items():
        (tmp_path / name).write_text(json.dumps(document))

    def run(line, content=None):
        return CliRunner().invoke(rafka, ["verify", *line.split()], input=content, catch_exceptions=False)

    return run


def paths(content, path=()):
    if isinstance(content, dict | list):
        for key in content if isinstance(content, dict) else range(len(content)):
            yield from paths(content[key], (*path, key))
    yield path


def changed(document, path, change):
    document = parent = copy.deepcopy(document)
    for key in path[:-1]:
        parent = parent[key]
    parent[path[-1]] = change(parent[path[-1]])
    return json.dumps(document)


def other(content):
    if isinstance(content, str):
        return ("1" if content[0] == "0" else "0") + content[1:]
    return content + 1 if isinstance(content, int) else [content]


def test_a_receipt_is_valid_only_with_a_trusted_key(verify, documents, shared_data):
    assert verify("receipt --keys keys").stdout == "valid: t-0 has the enclosed record at offset 4\n"
    assert verify(f"head --key {documents['head']['key'].upper()}").exit_code == 0
    assert verify("receipt").exit_code == verify(f"receipt --key {'a' * 64}").exit_code == 3
    assert json.loads(verify("receipt --json").stdout)["valid"] is False
    assert verify("receipt --keys -", json.dumps(documents["keys"] | {"cluster": "other"})).exit_code == 3
    assert stat.S_IMODE((shared_data / "receipts.key").stat().st_mode) == 0o600


def test_the_verdict_tells_topics_of_one_name_apart(verify, documents):
    own, key = documents["head"], SigningKey(bytes(32))
    other = own | {"topic_id": uuid_text(owned_topic_id(bytes(16), 7)), "key": key.public}
    signed = json.dumps(other | {"signature": key.sign(head_statement(other))})
    assert own["topic_id"] in verify("head --keys keys").stderr
    assert verify(f"- --key {key.public} --tenant-id 7", signed).stdout.startswith("valid: tenant 7's t-0 ")
    for demand in ("--tenant-id 0", f"--topic-id {own['topic_id']}"):
        assert verify(f"receipt --keys keys {demand}").exit_code == 0
        assert verify(f"- --key {key.public} {demand}", signed).exit_code == 1


def test_a_list_of_keys_stands_for_the_topics_of_its_own_tenant(verify, documents, tmp_path):
    key = SigningKey(bytes(32))
    head = documents["head"] | {"topic_id": uuid_text(owned_topic_id(bytes(16), 7)), "key": key.public}
    (tmp_path / "guest").write_text(json.dumps(head | {"signature": key.sign(head_statement(head))}))
    operators = documents["keys"] | {"keys": [{"broker": 1, "key": key.public}]}
    refused = verify("guest --keys -", json.dumps(operators))
    assert (refused.exit_code, "--tenant-id 7" in refused.stderr) == (1, True)
    for demand in ("--tenant-id 7", f"--topic-id {head['topic_id']}"):
        assert verify(f"guest --keys - {demand}", json.dumps(operators)).exit_code == 0
    older = {name: one for name, one in operators.items() if name != "tenant_id"}
    for keys, code in ((older, 0), (older | {"tenant_id": 7}, 0), (older | {"tenant_id": None}, 1)):
        assert verify("guest --keys -", json.dumps(keys)).exit_code == code


@pytest.mark.parametrize("change", [other, lambda _: 1.5, lambda _: "\ud800"])
def test_no_signed_field_of_a_receipt_can_be_changed(verify, documents, change):
    for path in paths(documents["receipt"]):
        result = verify("- --keys keys", changed(documents["receipt"], path, change)) if path else None
        assert result is None or result.exit_code == 1 or (path, change) == (("head", "broker"), other), path


def test_a_consistency_proof_needs_its_earlier_head(cli, verify, documents):
    proof = cli("receipt t 0 --extends earlier").stdout
    assert "extends what it was before offset 9" in verify("- --earlier earlier --keys keys", proof).stdout
    assert verify("- --earlier head --keys keys", proof).exit_code == 1
    assert verify("- --keys keys", proof).exit_code == 2
    assert cli.json(f"receipt t 0 --head --size {documents['earlier']['size']}") == documents["earlier"]
    cli("topic create u -c receipts=on")
    assert "another partition" in cli("receipt u 0 --extends earlier", 1).stderr


def test_a_file_is_read_as_a_shell_saves_it(verify, documents):
    text = json.dumps(documents["receipt"], indent=2).replace("\n", "\r\n")
    assert verify("- --keys keys", text.encode("utf-8-sig")).exit_code == 0


@pytest.mark.parametrize(
    ("content", "words"),
    [
        ("", "is not JSON"),
        ("[" * 100_000, "is not JSON"),
        ('{"type": []}', "type must be one of"),
        ('{"type": "head", "version": 2}', "not of version 1"),
        ('{"type": "head", "version": 1, "version": 1}', "a field twice"),
        ('{"type": "head", "version": 1}', "needs the field cluster"),
        ('{"type": "keys", "version": 1, "cluster": "c", "keys": []}', "is a list of keys"),
    ],
    ids=lambda text: text[:30],
)
def test_a_malformed_document_is_refused_with_the_cause(verify, content, words):
    result = verify("-", content)
    assert (result.exit_code, words in result.stderr) == (1, True), result.stderr


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("t 0 99", 1, "the partition ends at 18"),
        ("t 1 0", 1, "the partitions 0 to 0"),
        ("missing 0 0", 1, "missing"),
        ("t 0", 2, "give one of"),
        ("t --head", 2, "give TOPIC and PARTITION"),
        ("t --keys", 2, "for the whole cluster"),
        ("t 0 --head --with-record", 2, "goes with OFFSET"),
    ],
)
@pytest.mark.usefixtures("documents")
def test_a_refusal_is_a_sentence(cli, line, code, words):
    assert words in cli(f"receipt {line}", code).stderr


def test_an_empty_list_of_keys_is_not_printed(scripted):
    empty = {"type": "keys", "version": 1, "cluster": "c", "keys": []}
    scripted.answers["DescribeProducersRequest"] = DescribeProducersResponse(proof=json.dumps(empty).encode())
    scripted.answers["MetadataRequest"] = MetadataResponse()
    result = CliRunner().invoke(rafka, ["receipt", "--keys", "--bootstrap", scripted.bootstrap])
    assert (result.exit_code, result.stdout) == (1, "")
    assert "no keys yet" in result.stderr
