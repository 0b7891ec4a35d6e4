"""`rafka feature` against a broker."""

import pytest


def level(cli, name):
    return next(row["level"] for row in cli.json("feature list") if row["feature"] == name)


def test_a_level_is_lowered_and_raised_again(cli):
    assert cli.json("feature downgrade share.version=0") == [
        {"feature": "share.version", "before": 2, "after": 0}
    ]
    assert "nothing was changed" in cli("feature upgrade --dry-run").stdout
    assert ["share.version", "0", "0", "2"] in cli.rows("feature list")
    cli("feature upgrade")
    assert (level(cli, "share.version"), level(cli, "metadata.version")) == (2, 25)


@pytest.mark.parametrize(
    ("words", "code", "why"),
    [
        ("upgrade group.version", 2, "is not FEATURE=LEVEL"),
        ("upgrade group.version=1 group.version=0", 2, "twice"),
        ("downgrade groups.version=0", 1, "did you mean group.version?"),
        ("upgrade group.version=2", 1, "only supports versions 0-1"),
        ("upgrade group.version=0", 1, "downgrade"),
    ],
)
def test_a_wrong_level_is_refused_with_the_reason(cli, words, code, why):
    assert why in cli(f"feature {words}", code).stderr
    assert level(cli, "group.version") == 1
