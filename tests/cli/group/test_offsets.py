"""The lag of all groups; saving, restoring, copying and deleting offsets."""

import json
import uuid
from io import BytesIO

import pytest

from rafka.cli.group.offsets_file import read_offsets_file
from rafka.client import Consumer
from rafka.core.errors import RafkaError
from tests.client.interfaces import take, until

SAVED = {("orders", 0): 5, ("orders", 1): 9_007_199_254_740_993}
ROWS = "orders,0,5\norders,1,9007199254740993\n"


def read(content, notices=None):
    data = content if isinstance(content, bytes) else content.encode()
    return read_offsets_file(BytesIO(data), "g", (notices if notices is not None else []).append)


@pytest.mark.parametrize(
    "content",
    [
        ROWS,
        "\n" + ROWS.rstrip(),
        ROWS + ROWS,
        "\ufeff" + ROWS.replace("\n", "\r\n"),
        ROWS.replace("\n", "\r"),
        ROWS.replace(",", "\t"),
        ROWS.replace(",", " "),
        ROWS.replace(",", " , "),
        "sep=;\r\n" + ROWS.replace(",", ";").replace("\n", ";;\r\n") + ";;;;\r\n",
        "Offsets of März, saved on Monday;;\n;;\n" + ROWS.replace(",", ";"),
        "Offsets before 27 December\n# checked\nTopic,Partition,Offset\n" + ROWS,
        '"orders","0","5"\n"orders","1","9007199254740993"\n',
        '"orders,0,5"\n"orders,1,9007199254740993"\n',
        "offset;note;partition;topic\n5;;0;orders\n9007199254740993;late, again;1;orders\n",
        '"a, b",orders,0,7\n' + ROWS.replace("orders", "g,orders"),
    ],
)
def test_a_file_is_read_like_a_clean_one(content):
    assert read(content) == SAVED


def test_a_skipped_title_is_named():
    read("Billing\n" + ROWS, notices := [])
    assert notices == ["<stdin>: line 1 is skipped as a title: 'Billing'"]


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("", "has no line of the form topic,partition,offset"),
        (
            "orders,0,9.0072E+15\n",
            "line 1: the offset '9.0072E+15' is not a whole number from 0: a spreadsheet",
        ),
        ("orders;0;1.234\n", "a spreadsheet"),
        ("orders;0;1,234\n", "a spreadsheet"),
        ('orders,0,"1,234"\n', "a spreadsheet"),
        ("orders,0,5\norders,1,1,234\n", "line 2: 'orders,1,1,234' is not topic,partition,offset"),
        ("orders,0,1,234\n", "has the offsets of 'orders', but none of g"),
        ("orders,0,-1\n", "the offset '-1'"),
        ("orders,x,5\n" + ROWS, "line 1: the partition 'x'"),
        ("orders,0,\n" + ROWS, "line 1: 'orders,0,' is not"),
        (",0,5\n", "line 1"),
        (ROWS + "Total\n", "line 3"),
        (ROWS + "orders,0,6\n", "line 3: an earlier line gives orders-0 another offset"),
        ("topic  partition  committed  new\norders  0  5  0\n", "one column named offset"),
        (b"PK\x03\x04rest", "workbook"),
    ],
)
def test_a_damaged_file_is_refused_with_the_cause(content, cause):
    with pytest.raises(RafkaError) as caught:
        read(content)
    assert cause in str(caught.value)


@pytest.fixture
def name(cli):
    """A group at offset 1 of the topic of its name, which has 3 records, and at 0 of NAME-b, which has 2."""
    name = f"g{uuid.uuid4().hex[:12]}"
    cli(f"produce {name} a b c")
    cli(f"produce {name}-b a b")
    cli(f"group reset-offsets {name} -t {name} --to-offset 1 --execute")
    cli(f"group reset-offsets {name} -t {name}-b --to-earliest --execute")
    return name


def offsets(cli, group):
    return [row["offset"] for row in cli.json(f"group export-offsets {group}")]


def test_offsets_are_saved_and_restored(cli, name, tmp_path):
    saved = tmp_path / "saved.csv"
    saved.write_text(cli(f"group export-offsets {name}").stdout)
    assert saved.read_text() == f"{name},0,1\n{name}-b,0,0\n"
    assert (
        cli(f"group reset-offsets {name} --all-topics --to-current --export --dry-run").stdout
        == saved.read_text()
    )
    cli(f"group reset-offsets {name} --to-latest --execute")
    cli(f"group reset-offsets {name} --from-file {saved}")
    assert offsets(cli, name) == [3, 2]
    cli(f"group reset-offsets {name} --from-file {saved} -t {name}-b --execute")
    assert offsets(cli, name) == [3, 0]
    assert cli(f"group reset-offsets {name} --from-file {saved} --execute").stderr == ""
    assert offsets(cli, name) == [1, 0]


@pytest.mark.parametrize(("row", "cause"), [("gone,0,1", "no topic gone"), ("{},7,1", "has no partition 7")])
def test_a_file_with_a_missing_partition_changes_nothing(cli, name, tmp_path, row, cause):
    (tmp_path / "f").write_text(f"{name},0,2\n{row.format(name)}\n")
    assert cause in cli(f"group reset-offsets {name} --from-file {tmp_path / 'f'} --execute", 1).stderr
    assert offsets(cli, name) == [1, 0]


def test_offsets_are_copied_to_a_new_group(cli, name):
    cli(f"group reset-offsets {name}-copy --to-group {name} --execute")
    assert offsets(cli, f"{name}-copy") == [1, 0]
    assert "there is no group nobody" in cli(f"group reset-offsets {name} --to-group nobody", 1).stderr
    assert "no offsets of other" in cli(f"group reset-offsets x --to-group {name} -t other", 1).stderr


@pytest.mark.parametrize(
    ("goal", "warning"),
    [
        ("--to-offset 9999", "ends at 3, so it gets that offset instead of 9999"),
        ("--shift-by -5", "starts at 0, so it gets that offset instead of -4"),
        ("--from-file {}", "ends at 3, so it gets that offset instead of 4"),
    ],
)
def test_an_offset_outside_the_log_has_a_warning(cli, name, tmp_path, goal, warning):
    (tmp_path / "f").write_text(f"{name},0,4\n")
    line = f"group reset-offsets {name} -t {name} {goal.format(tmp_path / 'f')}"
    assert cli.json(line)["notices"] == [f"{name}-0 {warning}"]
    assert cli(f"{line} --execute").stderr == f"warning: {name}-0 {warning}\n"


@pytest.mark.parametrize(
    "words", ["--dry-run --execute", "--all-topics -t t", "--to-group h", "--export --json"]
)
def test_options_that_contradict_each_other_are_refused(cli, words):
    cli(f"group reset-offsets g --to-latest {words}", 2)


def test_offsets_are_deleted_in_topics_that_no_member_reads(cli, name):
    with Consumer(cli.bootstrap, name, group_id=name) as member:
        take(member, 2)
        result = cli(f"group delete-offsets {name} -t {name} -t {name}-b", 1)
        assert result.stdout.split() == ["topic", "partition", "deleted", f"{name}-b", "0", "0"]
        assert f"a member of {name} reads {name}" in result.stderr
        assert len(offsets(cli, name)) == 1
    assert f"no offsets of {name}-b" in cli(f"group delete-offsets {name} -t {name}-b", 1).stderr
    cli(f"group delete-offsets {name}", 2)


def test_a_share_group_has_offsets_too(cli, name):
    share = f"{name}-share"
    cli(f"group config {share} --set share.auto.offset.reset=earliest")
    cli(f"consume {name} --share {share} -n 1")
    cli(f"group reset-offsets {share} --to-group {name} --execute")
    until(lambda: offsets(cli, share) == [1, 0])
    assert "whole topics" in cli(f"group delete-offsets {share} -t {name}:0", 1).stderr
    cli(f"group delete-offsets {share} -t {name}")
    assert offsets(cli, share) == [0]


def test_the_lag_of_all_groups(cli, name):
    cli(f"group reset-offsets {name}-done -t {name} --to-latest --execute")
    rows = {row["group"]: (row["members"], row["lag"]) for row in cli.json("group list --lag")}
    assert (rows[name], rows[f"{name}-done"]) == ((0, 4), (0, 0))
    assert cli.rows("group list")[0] == ["group", "state", "type", "protocol"]
    described = [json.loads(line) for line in cli("group describe --all --json").stdout.splitlines()]
    assert [one["group"] for one in described] == list(rows)
    result = cli(f"group describe {name} nobody {name}-done", 1)
    assert result.stdout == "\n".join(cli(f"group describe {one}").stdout for one in (name, f"{name}-done"))
    assert "there is no group nobody" in result.stderr
