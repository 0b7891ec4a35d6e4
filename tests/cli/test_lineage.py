"""Lineage with real brokers and programs: the command, the commands that use it, and what the broker enforces."""

import json
import re
import threading
from contextlib import closing
from itertools import count

import pytest

from rafka import testing
from rafka.client import Admin, ClientSecurity, Producer, TopicPartition
from rafka.client.blocking.registrar import ProgramRegistrar
from rafka.client.errors import BrokerError, NotAuthorized
from rafka.client.group.requests import find_coordinator, offset_fetch_request
from rafka.client.lineage.divergence import mark_diverged
from rafka.client.lineage.record import ProgramRecord
from rafka.client.network.topology import metadata_request
from rafka.client.script import call
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.sql.views.catalog import ViewCatalog
from rafka.sql.views.runner import ViewRunner
from rafka.streams import Application, stream
from tests.cli import process
from tests.cli.command import CommandLine, in_process
from tests.cli.process import until
from tests.connect.lineage_records import register
from tests.web.console.support import reject_all


def parts(cli, topic=""):
    nodes = cli.json(f"lineage {topic}")["nodes"]
    return {f"{node['kind']} {node['name']}": node for node in nodes if node["state"]}


def test_a_pipeline_registers_the_topics_that_its_records_choose(cli, tmp_path):
    (tmp_path / "sales.jsonl").write_text('{"id": 1}\n')
    (tmp_path / "load.toml").write_text(
        'source = { type = "file", path = "sales.jsonl" }\nsink = { type = "topic", topic = "raw.{topic}" }'
    )
    # The second run writes nothing, and must not forget the first run's output.
    for _ in range(2):
        assert (
            process.rafka("connect", "run", str(tmp_path / "load.toml"), "-b", cli.bootstrap).returncode == 0
        )
    (topic,) = [row[0] for row in cli.rows("topic list") if row[0].startswith("raw.")]
    assert cli(f"lineage {topic}").stdout.splitlines()[1:] == [
        "└─ pipeline load: finished",
        f"   └─ file {tmp_path / 'sales.jsonl'}",
        f"{topic} has no known reader",
    ]
    assert "lineage" not in cli("topic list").stdout + cli("group list").stdout
    assert cli("health --programs").stdout.count("\n") == 1
    assert "no such topic" in cli("lineage nothing", 1).stderr


def test_a_failed_application_is_named_by_health_erase_and_delete_until_it_is_forgotten(cli, tmp_path):
    cli("topic create visits daily")
    with Admin(cli.bootstrap) as admin:
        admin.alter_group_offsets("audit", {TopicPartition("visits", 0): 0})
    topology = stream("visits").map(lambda visit: 1 / visit["count"]).to("daily")
    application = Application(topology, cli.bootstrap, name="rates", state_dir=tmp_path)
    application.start()
    until(lambda: parts(cli).get("application rates", {}).get("state") == "running", "it has registered")
    assert "stop it first" in cli("lineage --forget rates", 1).stderr
    with Producer(cli.bootstrap) as producer:
        producer.send("visits", b'{"count": 0}', key=b"p-17")
    until(lambda: parts(cli)["application rates"]["state"] == "failed", "it has failed")
    with pytest.raises(Exception, match="ZeroDivisionError"):
        application.stop()

    assert parts(cli, "visits")["group audit"]["lag"] == 1
    healthy, named = cli("health").stdout.splitlines()
    assert healthy.startswith("healthy")
    assert named.startswith("application rates has failed: ")
    assert "ZeroDivisionError" in named
    report = json.loads(cli("health --programs --json", 1).stdout)
    assert (report["healthy"], report["problems"]) == (False, [named])

    report = json.loads(cli("erase visits --key p-17 --json", 3).stdout)
    not_done = {row["copy"] for row in report["copies"] if row["state"] == "not done"}
    assert not_done == {"application rates"}
    assert [row["copy"] for row in report["possible_copies"]] == ["group audit"]
    assert cli("erase visits --key p-99", 3).stderr.startswith("no record of visits")
    status = cli.json("erase visits --status")
    assert {row["copy"] for row in status["copies"] if row["state"] == "not checked"} == {
        *not_done,
        "topic daily",
    }
    assert "daily is written by application rates" in cli("topic delete daily", 1).stderr
    assert cli("topic delete daily --force").stdout == "deleted daily\n"

    assert "is a plain group" in cli("lineage --forget audit", 1).stderr
    assert cli("lineage --forget rates").stdout == "forgot application rates\n"
    assert "application rates" not in parts(cli)
    cli("health --programs")


def test_a_consumer_group_is_listed_even_if_it_is_named_like_a_lineage_group(cli):
    cli("topic create odds")
    cli("produce odds first")
    cli("consume odds --group odd@rafka-lineage --from-beginning -n 1")
    assert "odd@rafka-lineage" in cli("group list").stdout
    with Admin(cli.bootstrap) as admin:
        assert "odd@rafka-lineage" in [group.group_id for group in admin.list_groups()]
    assert "is read by group odd@rafka-lineage" in cli("topic delete odds*").stderr
    cli("topic delete odds")
    cli("group delete odd@rafka-lineage")


def test_an_erasure_says_that_its_list_of_copies_is_incomplete(cli, monkeypatch):
    monkeypatch.setattr("rafka.client.lineage.record.RECORD_CHARS_MAX", 235)
    outputs = tuple(f"copy-{number}" for number in range(8))
    cli(f"topic create people {' '.join(outputs)}")
    with Admin(cli.bootstrap) as admin:
        register(admin, "spread", inputs=("people",), outputs=outputs)
    erased = cli("erase people --key p-17", 3)
    assert "unknown topics of application spread" in erased.stderr
    assert "its record has no room" in erased.stdout
    status = json.loads(cli("erase people --status --json", 3).stdout)
    assert "unknown topics of application spread" in str(status["copies"])
    cli("lineage --forget spread")


@pytest.fixture(scope="module")
def secure():
    with testing.broker(secure=True) as broker:
        yield broker


@pytest.fixture
def act_as(secure, tmp_path, monkeypatch):
    """Let the command line log in as a user, and return it with that user's security settings."""

    def log_in(*user):
        settings = secure.client_settings(*user)
        login = tmp_path / "login.properties"
        login.write_text("".join(f"{key}={text}\n" for key, text in settings.items()))
        monkeypatch.setenv("RAFKA_COMMAND_CONFIG", str(login))
        kept = {key: text for key, text in settings.items() if key != "bootstrap.servers"}
        return CommandLine(secure.bootstrap), ClientSecurity(kept)

    return log_in


def raw_offsets(topology, group):
    node = yield from find_coordinator(topology, group)
    return (yield from call(offset_fetch_request(topology, group, None), OffsetFetchResponse, node=node))


def test_the_broker_guards_records_and_names(secure, act_as, tmp_path):
    cli, security = act_as()
    cli("topic create orders payroll copies")
    secure.create_user("eve")
    cli("acl add --for eve consume orders --group eves")
    cli("acl add --for eve produce copies")
    cli("acl add --for eve all transactional-id:eves- --prefix")
    cli("acl add --for eve describe group:pay@rafka-lineage")
    with Admin(secure.bootstrap, security=security) as admin:
        register(admin, "pay", inputs=("orders",), outputs=("payroll",), error="payroll is full")
        register(admin, "private", inputs=("orders",))
    cli("produce orders {}")

    cli, security = act_as("eve")
    with Admin(secure.bootstrap, security=security) as admin:
        response = admin.perform(
            lambda cluster: raw_offsets(cluster.topology, "pay@rafka-lineage"), "offsets"
        )
        assert "is full" in repr(response)
        assert "payroll" not in repr(response)
        with pytest.raises(NotAuthorized):
            register(admin, "pay", inputs=("orders",))
    cli("lineage --forget pay", 1)
    # Eve may not register her own application, which runs nevertheless.
    topology = stream("orders").to("copies")
    with Application(topology, secure.bootstrap, name="eves", state_dir=tmp_path, security=security):
        secure.wait_for("copies", 1, timeout_s=60)
    assert set(parts(cli)) == {"application pay", "group eves"}
    assert "payroll" not in cli("lineage --json").stdout


def test_a_program_asks_only_once_for_a_topic_that_it_may_not_describe(secure, act_as, monkeypatch):
    cli, _ = act_as()
    cli("topic create parcels")
    secure.create_user("tom")
    cli("acl add --for tom read topic:parcels group:toms@rafka-lineage")
    asked, attempts = [], count()

    def noting_request(names):
        asked.extend(names)
        return metadata_request(names)

    def records():
        # The record changes at each look, so each look stores it.
        error = f"attempt {next(attempts)}"
        return {"toms": ProgramRecord(kind="application", state="running", inputs=("parcels",), error=error)}

    monkeypatch.setattr("rafka.client.lineage.record.metadata_request", noting_request)
    monkeypatch.setattr("rafka.client.blocking.registrar.LOOK_S", 0.05)
    _, security = act_as("tom")
    with closing(ProgramRegistrar(lambda: Admin(secure.bootstrap, security=security), records, ["status"])):
        until(lambda: asked.count("parcels") >= 3, "the program has reported three times")
    assert asked.count("status") == 1


def test_tenants_see_only_their_own_programs_which_use_up_none_of_their_groups(secure, act_as):
    for user in ("ann", "bob"):
        cli, _ = act_as()
        cli(f"tenant create of-{user} --admin {user} --set max.groups=1")
        secure.create_user(user)
        cli, security = act_as(user)
        cli(f"topic create in out-of-{user}")
        with Admin(secure.bootstrap, security=security) as admin:
            register(admin, "app", inputs=("in",), outputs=(f"out-of-{user}",))
            admin.alter_group_offsets("app", {TopicPartition("in", 0): 0})
            admin.perform(
                lambda cluster: mark_diverged(cluster.topology, "app", ["in"], []), "its second record"
            )
            with pytest.raises(BrokerError):
                register(admin, "second", inputs=("in",))
    for user in ("ann", "bob"):
        cli, _ = act_as(user)
        assert cli("lineage").stdout == f"in\n└─ application app: stopped, lag 0\n   └─ out-of-{user}\n"
        assert "could not be checked" not in cli("health --programs", 1).stdout


def test_a_promotion_and_a_failover_name_the_users_of_the_topics(cli):
    with testing.broker(topics={"a": 1, "b": 1}) as source, Admin(source.bootstrap) as admin:
        register(admin, "reader", inputs=("a", "b"))
        admin.alter_group_offsets("reader", {TopicPartition("b", 0): 0})
        cli(f"mirror create east --from {source.bootstrap}")
        until(lambda: "group reader" in parts(cli), "the group's offsets are mirrored")
        assert f"cluster {source.bootstrap}\n└─ mirror east: running" in cli("lineage").stdout
        promotion = cli("mirror promote east --topic a")
        assert "at the source, a is read by application reader\n" in promotion.stderr
        cli("mirror pause east")
        assert "mirror east is paused" in cli("health --programs", 1).stdout
        cli("health")
    assert cli.json("mirror failover east --newest")["programs"] == [
        {"cluster": "target", "topic": "b", "kind": "group", "name": "reader", "role": "reads"}
    ]
    assert "mirror east" not in parts(cli)


@pytest.mark.long
def test_views_are_stopped_running_broken_and_gone(cli, tmp_path):
    def sql(statement):
        assert in_process("sql", statement, "-b", cli.bootstrap).returncode == 0

    def view():
        return parts(cli).get("view counts", {})

    cli("topic create clicks")
    cli('produce clicks {"page":"a"}')
    sql("CREATE MATERIALIZED VIEW counts AS SELECT page, count(*) AS n FROM clicks GROUP BY page")
    sql("INSERT INTO pages SELECT page FROM clicks")
    assert "view counts is stopped: start `rafka sql --run`" in cli("health").stdout
    assert "└─ insert into pages: stopped\n   └─ clicks" in cli("lineage pages").stdout
    stopping = threading.Event()
    with Admin(cli.bootstrap) as admin:
        runner = ViewRunner(ViewCatalog(admin, cli.bootstrap), cli.bootstrap, None, tmp_path)
        thread = threading.Thread(target=runner.run, args=[stopping])
        thread.start()
        try:
            until(lambda: view()["state"] == "running" and view()["reported_ms"], "the view has registered")
            assert "is read by view counts, insert into pages" in cli("topic delete clicks", 1).stderr
            cli("topic delete clicks --force")
            cli("topic create clicks")
            until(lambda: "deleted and created again" in view()["error"], "the view is broken")
            assert view()["state"] == "failed"
            sql("DROP VIEW counts")
            assert not view()
        finally:
            stopping.set()
            thread.join()


def test_forks_and_share_groups_appear(tmp_path):
    with testing.broker(settings={"remote.storage.url": str(tmp_path)}) as broker:
        cli = CommandLine(broker.bootstrap)
        cli("topic create jobs --config remote.storage.enable=true")
        cli("produce jobs first")
        cli("topic fork jobs trial")
        reject_all(broker, "jobs", "workers", copies=False)
        tree = re.sub(r"workers: .*", "workers", cli("lineage").stdout)
    assert tree == "jobs\n├─ share group workers\n│  └─ dlq.jobs (dead letters)\n└─ trial (fork)\n"


def test_a_user_with_rights_on_one_topic_erases_it_and_is_told_that_copies_may_be_hidden(
    secure, act_as, tmp_path
):
    cli, security = act_as()
    cli("topic create letters letters-copy")
    secure.create_user("ida")
    cli("acl add --for ida delete topic:letters")
    with Admin(secure.bootstrap, security=security) as admin:
        register(admin, "connect-letters", kind="pipeline", inputs=("letters",), outputs=("letters-copy",))
    cli('produce letters --key {"id":7} Ada')

    cli, _ = act_as("ida")
    report = cli.json(f'erase letters --key {{"id":7}} --report {tmp_path}/report.txt')
    assert (report["done"], report["found"]) == (True, [True])
    assert {row["state"] for row in report["copies"]} == {"done"}
    assert {row["copy"] for row in report["possible_copies"]} == {
        "other spellings in letters",
        "hidden copies",
    }
    assert "Result: incomplete" in (tmp_path / "report.txt").read_text()
    assert "not done: hidden copies" in cli("erase letters --status").stderr
