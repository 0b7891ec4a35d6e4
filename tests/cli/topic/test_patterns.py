"""Several names and patterns in the commands of topics."""

import json


def test_several_topics_are_created_although_one_is_refused(cli):
    cli("topic create made-2")
    result = cli("topic create made-1 made-2 made/3 made-4 -p 2", 1)
    assert result.stdout == "created made-1 with 2 partition(s)\ncreated made-4 with 2 partition(s)\n"
    assert ["made-2" in result.stderr, "made/3" in result.stderr] == [True, True]


def test_patterns_choose_what_is_listed_and_described(cli):
    cli("topic create shop-a shop-b shopping")
    cli("consume shop-a -g g -e")
    assert cli.json("topic list -q shop-*") == cli.json("topic list -q -r shop-.") == ["shop-a", "shop-b"]
    assert [row[0] for row in cli.rows("topic list shopping missing")] == ["topic", "shopping"]
    assert (cli.json("topic list -q __*"), cli.json("topic list -qi __c*")) == ([], ["__consumer_offsets"])
    lines = cli("topic describe shopping shop-* --json").stdout.splitlines()
    assert [json.loads(line)["name"] for line in lines] == ["shopping", "shop-a", "shop-b"]
    one = cli("topic describe shop-a").stdout
    assert cli("topic describe shop-*").stdout == f"topic: shop-a\n{one}\ntopic: shop-b\n{one}"
    assert "no topic matches none-*" in cli("topic describe none-*", 1).stderr


def test_a_pattern_deletes_only_with_execute_and_spares_internal_topics(cli):
    cli("topic create old-a old-b older")
    cli("consume older -g g2 -e")
    assert cli("topic delete older old-*").stdout == "would delete older, old-a, old-b\n"
    assert cli.json("topic delete old-* --execute") == {"deleted": ["old-a", "old-b"]}
    assert cli.json("topic list -q old*") == ["older"]
    assert "no topic matches __*" in cli("topic delete __* --execute --force", 1).stderr
    assert cli.json("topic delete old-* --execute --if-exists") == {"deleted": []}
