import click
import pytest

from rafka.cli.group.commands import COLUMNS
from rafka.cli.terminal import output
from rafka.cli.terminal.text import width_of

MEMBERS = [f"rafka-cli-0f8fad5b-d9cb-469f-a165-7086772895{n}" for n in ("0e", "7a")]
GROUP = [
    ["orders", n, 1005 + n, 9223372036854775807, 123456789, "rafka-cli", "192.168.100.200", member]
    for n, member in enumerate(MEMBERS)
]


@pytest.fixture
def draw(monkeypatch, capsys):
    def lines(width, *table, **options):
        monkeypatch.setattr(output, "terminal_width", lambda: width)
        output.show_table(*table, **options)
        return click.unstyle(capsys.readouterr().out).splitlines()

    return lines


def test_no_width_cuts_a_number_or_confuses_members(draw):
    for width in range(5, 160):
        lines = draw(width, COLUMNS, GROUP, keys=2, ids=["member_id"])
        words = " ".join(lines).split()
        assert {str(cell) for row in GROUP for cell in row[:-1]} <= set(words)
        assert [word[-4:] for word in words if word.endswith(("0e", "7a"))] == ["950e", "957a"]
        assert width < 40 or max(map(len, lines)) <= width


def test_ids_that_differ_only_in_the_middle_stay_distinct(draw):
    rows = [[0, f"{'a' * 20}{letter}{'z' * 20}"] for letter in "mn"]
    first, second = draw(30, ["n", "id"], rows, ids=["id"])[2:]
    assert first != second


def test_further_columns_continue_below_with_their_key(draw):
    assert draw(18, ["topic", "records", "bytes"], [["a", 1005, output.Size(12_345_678)]]) == [
        "topic  records",
        "──────────────",
        "a         1005",
        "",
        "topic    bytes",
        "──────────────",
        "a      12.3 MB",
    ]


def test_sentences_wrap_before_names_do(draw):
    row = ["message.timestamp.before.max.ms", "-9223372036854775807", "broker's file or command line"]
    assert draw(72, ["setting", "value", "from"], [row])[2].split() == [*row[:2], "broker's", "file", "or"]
    assert draw(60, ["setting", "value", "from"], [row])[2].split()[:2] == ["message.timestamp.", row[1]]


@pytest.mark.parametrize("width", [None, 80])
def test_wide_and_control_characters_keep_columns_aligned(draw, width):
    lines = draw(width, ["group", "n"], [["注文の集計", 1], ["cafe\u0301", 2], ["a\n\x1b[2J", 3]])[-3:]
    assert lines == ["注文の集計  1", "cafe\u0301        2", "a\\n\\x1b[2J  3"]
    assert set(map(width_of, lines)) == {13}


@pytest.mark.parametrize("width", [None, 80])
@pytest.mark.parametrize("emoji", ["\U0001f468\u200d\U0001f469\u200d\U0001f467", "\u2764\ufe0f"])
def test_an_emoji_of_several_code_points_takes_two_cells(draw, width, emoji):
    assert draw(width, ["group", "n"], [[emoji, 1], ["a", 2]])[-2:] == [f"{emoji}     1", "a      2"]


def test_a_pipe_gets_exact_values(draw):
    assert draw(None, ["a", "b", "c"], [[output.Size(12_345_678), [1, 2], None]])[1] == "12345678  [1, 2]  -"


def test_an_empty_table_has_its_headings(draw):
    assert draw(80, ["topic", "bytes"], [], ids=["topic"])[0] == "topic  bytes"


def test_one_huge_cell_does_not_widen_the_other_rows(draw):
    lines = draw(80, ["offset", "value"], [[0, "7" * 10_000], [1, 8]])
    assert lines[2].split() == ["0", "7" * 10_000]
    assert len(lines[3]) < 100
