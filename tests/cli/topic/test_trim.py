import itertools

import pytest

from rafka.client.blocking import Producer

NUMBERS = itertools.count()


@pytest.fixture
def topic(cli):
    """Two partitions with five and three records; record n has the timestamp n seconds after 2020 began."""
    name = f"trimmed-{next(NUMBERS)}"
    cli(f"topic create {name} -p 2 -c retention.ms=-1")
    with Producer(cli.bootstrap, allow_loss=True) as producer:
        for partition, count in enumerate([5, 3]):
            for n in range(count):
                producer.send(name, b"x", partition=partition, timestamp=1_577_836_800_000 + n * 1000)
    return name


def starts(cli, topic):
    return [row["start"] for row in cli.json(f"topic describe {topic}")["partitions"]]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("--all", [5, 3]),
        ("--all -p 1", [0, 3]),
        ("--keep 4", [1, 0]),
        ("--keep 0", [5, 3]),
        ("--offset 2 -p 0", [2, 0]),
        ("--offset 0 -p 0", [0, 0]),
        ("--offset 3 -p 0 -p 1", [3, 3]),
        ("--before 2020-01-01T00:00:04", [4, 3]),
        ("--before 1960-01-01", [0, 0]),
    ],
)
def test_trim_deletes_exactly_the_records_that_a_dry_run_shows(cli, topic, options, expected):
    planned = cli.json(f"topic trim {topic} {options} --dry-run")
    assert starts(cli, topic) == [0, 0]
    assert cli.json(f"topic trim {topic} {options}") == planned | {"executed": True}
    assert starts(cli, topic) == expected
    assert sum(row["deleted"] for row in planned["partitions"]) == sum(expected)


def test_an_offset_before_the_start_deletes_nothing(cli, topic):
    cli(f"topic trim {topic} -p 0 -o 3")
    assert cli.rows(f"topic trim {topic} -p 0 -o 1")[1] == ["0", "0", "3", "5"]


@pytest.mark.parametrize(
    ("options", "code", "message"),
    [
        ("", 2, "exactly one of"),
        ("--all --keep 0", 2, "exactly one of"),
        ("--offset 1", 2, "--offset needs --partition"),
        ("--offset 4 -p 0 -p 1", 1, "-1 ends at offset 3"),
        ("--all -p 0 -p 2", 1, "has no partition 2"),
    ],
)
def test_a_refused_trim_deletes_nothing(cli, topic, options, code, message):
    assert message in cli(f"topic trim {topic} {options}", code).stderr
    assert starts(cli, topic) == [0, 0]


def test_a_compacted_topic_is_refused_with_the_reason(cli):
    cli("topic create compacted -c cleanup.policy=compact")
    assert "cleanup.policy=compact" in cli("topic trim compacted --all", 1).stderr
