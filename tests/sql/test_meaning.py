"""What the commands make of captured columns' traits and of guessed types, on a broker and across releases."""

import json

import attrs
import pytest
from click.testing import CliRunner

import rafka.testing
from rafka.cli.main import rafka as command
from rafka.client import Admin, Producer
from rafka.connect import ConnectRecord, DataType, struct_type
from rafka.connect.pipeline.registry import RegistrySettings
from rafka.connect.pipeline.topics import TopicEncoder, TopicSinkSettings
from rafka.formats.datatypes import NativeType
from rafka.formats.table_header import table_header
from rafka.sql.guesses import GuessWatch, TypeGuess
from rafka.sql.views.catalog import ViewCatalog
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from tests.cli.process import until
from tests.sql.running_views import runner, sql, warnings_of
from tests.web.support import served


def column(kind, native, *traits, **more):
    return DataType(kind, native=NativeType("postgres", native), traits=frozenset(traits), **more)


KEY = struct_type({"id": column("int32", "integer", "required")})
TICKET = struct_type(
    {
        **KEY.by_name,
        "tier": column("string", "character(8)"),
        "level": column("string", "level", "enum"),
        "spent": column("duration", "interval", precision=6),
        "fee": column("decimal", "numeric(8,2)", precision=8, scale=2),
    }
)
TICKETS = [(1, "gold    ", "high", "PT9H", "1.01"), (2, "gold    ", "low", "P2D", "1.02")]
GOLD = "SELECT max(spent) AS longest, exact_avg(fee, 2) AS fee FROM latest({}) WHERE tier = 'gold'"


@pytest.fixture
def broker():
    with rafka.testing.broker() as running:
        running.create_topic("tickets", 1)
        yield running


@pytest.fixture
def catalog(broker):
    with Admin(broker.bootstrap) as admin:
        yield ViewCatalog(admin, broker.bootstrap)


def capture(broker, rows, *, has_traits=True, **settings):
    """Write rows as a capture does. Without `has_traits`, their table headers have only the types."""
    encode = TopicEncoder(TopicSinkSettings(topic="tickets", **settings), "")
    with Producer(broker.bootstrap) as producer:
        for cells in rows:
            row = dict(zip(TICKET.by_name, cells, strict=True))
            record = encode(ConnectRecord(row, {"id": row["id"]}, value_schema=TICKET, key_schema=KEY))
            headers = record.headers
            if not has_traits:
                headers = [attrs.evolve(table_header(headers), traits=None).encode()]
            producer.send("tickets", record.value, key=record.key, headers=headers)


def test_create_and_explain_name_the_expression_and_the_remedy(broker):
    capture(broker, TICKETS)
    query = "SELECT id, round(fee / 1.2, 2) AS net FROM latest(tickets) WHERE level >= 'low'"
    expected = [
        (
            "warning: `fee / 1.2` may give another answer than in PostgreSQL, because decimals are divided as floats, so a"
            " rounded amount can be a cent off: write `exact_divide(a, b, places)`, or cast to `DOUBLE` if a float will do"
        ),
        (
            "warning: `\"level\" >= 'low'` may give another answer than in PostgreSQL, because an enum is sorted by its text,"
            " and not in its declared order: compare `list_position(['low', 'high'], x)`, or list the values with `IN`"
        ),
    ]
    for statement in (f"EXPLAIN {query}", f"CREATE MATERIALIZED VIEW net AS {query}", "EXPLAIN VIEW net"):
        assert warnings_of(broker, statement).splitlines()[:2] == expected


def test_the_traits_pass_through_a_view_that_copies_the_columns(broker, catalog, tmp_path):
    capture(broker, TICKETS)
    sql(
        broker,
        "CREATE MATERIALIZED VIEW copied AS SELECT id, tier, level AS stage, spent, fee FROM latest(tickets)",
    )
    assert "warning" not in warnings_of(broker, f"CREATE MATERIALIZED VIEW gold AS {GOLD.format('copied')}")
    assert "`max(stage)` may give another answer" in warnings_of(
        broker, "EXPLAIN SELECT max(stage) FROM copied"
    )
    with runner(broker, catalog, tmp_path):
        until(lambda: sql(broker, "FROM gold") == [["2 days", 1.02]], "the second view has both rows")
        assert sql(broker, "SELECT tier, spent FROM copied WHERE id = 1") == [["gold    ", "PT9H"]]
        result = CliRunner().invoke(command, ["compare", "gold", "-b", broker.bootstrap])
        assert (result.exit_code, "no differences" in result.output) == (0, True), result.output


def test_an_interval_is_the_text_of_its_record_on_request(broker):
    capture(broker, TICKETS)
    for condition in (
        "spent LIKE 'PT%'",
        "spent = 'PT9H'",
        "substr(spent, 2, 1) = 'T'",
        "spent || '' = 'PT9H'",
    ):
        query = f"SELECT spent FROM tickets WHERE {condition}"
        assert sql(broker, query, "--column", "spent=VARCHAR") == [["PT9H"]]
    assert "--column spent=VARCHAR" in sql(broker, "FROM tickets WHERE spent = 'PT9H'", code=1)
    copy = "SELECT tier, spent FROM tickets WHERE id = 1"
    assert sql(broker, f"{copy} UNION ALL {copy}") == [["gold    ", "PT9H"]] * 2


def test_a_query_that_was_written_for_the_padding_of_a_char_keeps_its_answer(broker):
    capture(broker, TICKETS)
    for condition in ("tier = 'gold    '", "tier IN ('gold    ', 'silver  ')", "trim(tier) = 'gold'"):
        assert sql(broker, f"SELECT tier FROM tickets WHERE {condition}") == [["gold    "]] * 2


def test_a_stored_view_keeps_its_results_when_the_capture_begins_to_write_traits(broker, catalog, tmp_path):
    capture(broker, TICKETS, has_traits=False)
    query = "SELECT count(*) AS n, max(spent) AS longest, count(*) FILTER (tier = 'gold') AS gold FROM latest(tickets)"
    assert "warning" not in warnings_of(broker, f"CREATE MATERIALIZED VIEW old AS {query}")
    stored = catalog.definitions()
    assert b"traits" not in stored["old"].details.header()[1]
    assert b"conversions" not in stored["old"].encode()
    capture(broker, [(3, "gold    ", "low", "PT1H", "1.00")])
    with runner(broker, catalog, tmp_path):
        until(lambda: sql(broker, "FROM old") == [[3, "PT9H", 0]], "the view has the third row")
    assert catalog.definitions() == stored


@pytest.mark.long
def test_an_avro_schema_tells_the_types(broker):
    with served(registry_app(ClusterAccess(broker.bootstrap))) as client:
        url = str(client.base_url)
        capture(broker, TICKETS, format="avro", registry=RegistrySettings(url=url))
        assert sql(broker, GOLD.format("tickets"), "--registry", url) == [["2 days", 1.02]]
        warnings = warnings_of(broker, "EXPLAIN SELECT max(level) FROM latest(tickets)", "--registry", url)
        assert "may give another answer than in PostgreSQL" in warnings


def test_only_decimals_get_a_warning_in_a_topic_that_no_database_has_written(broker):
    with Producer(broker.bootstrap) as producer:
        producer.send("plain", b'{"n": 7, "name": "a", "price": 1.5}')
    query = "EXPLAIN SELECT n / 2 AS half, n * 100.0 / 3 AS share, price / 3 AS third FROM plain ORDER BY n DESC LIMIT 1"
    assert warnings_of(broker, query) == ""
    warnings = warnings_of(broker, query, "--column", "price=DECIMAL(9,2)")
    assert warnings.startswith(
        "warning: `price / 3` may not be exact, because decimals are divided as floats"
    )


def test_a_type_without_evidence_gets_a_warning_and_a_later_number_marks_the_view(broker, catalog, tmp_path):
    def send(*scores):
        with Producer(broker.bootstrap) as producer:
            for score in scores:
                row = {"score": score, "tags": [], "unread": score, "to": {"city": "Oslo", "zip": score}}
                producer.send("games", json.dumps(row).encode())

    send(None)
    statement = "CREATE MATERIALIZED VIEW best AS SELECT max(score) AS x, max(len(tags)), max(games.to.city) FROM games"
    warnings = [line for line in warnings_of(broker, statement).splitlines() if line.startswith("warning")]
    assert [line.split()[1] for line in warnings] == ["games.score", "games.tags[]"]
    assert warnings[0].endswith("declare its type with --column games.score=TYPE")
    assert "warning" not in warnings_of(
        broker, "EXPLAIN SELECT max(score) FROM games", "--column", "score=INT"
    )
    assert "warning" not in warnings_of(broker, "EXPLAIN SELECT max(score::INT) FROM games")
    with runner(broker, catalog, tmp_path):
        send(9, 10)
        expected = "best may be wrong, because view best has diverged: games.score was taken for text"
        until(lambda: expected in warnings_of(broker, "SHOW VIEWS"), "the view is marked")


def test_only_a_value_of_another_type_contradicts_a_guess():
    contradictions = []
    watch = GuessWatch([TypeGuess("games", ["players", "", "age"])], contradictions)
    watch.check("players", [None, [], [{"age": None, "rank": 1}, {"age": "unknown"}]])
    assert contradictions == []
    for _ in range(2):
        watch.check("players", [[{"age": 9}]])
    assert [cause.split()[0] for cause in contradictions] == ["games.players[].age"]
