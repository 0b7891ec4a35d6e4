"""The table at the end of `.ci/run`."""

from tools.ci_times import slowest_files, stage_table


def test_each_stage_stands_beside_its_budget(tmp_path):
    for name, times, status in (
        ("quick", "5.0 3.0 1.0", 0),
        ("slow", "30,0 9,0 1,0", 2),
        ("new", "1 1 0", 0),
    ):
        (tmp_path / f"{name}.time").write_text(times)
        (tmp_path / f"{name}.status").write_text(str(status))
    budget = {"total": 40, "stages": {"quick": 10, "slow": 20, "later": 5}}
    assert [" ".join(line.split()) for line in stage_table(tmp_path, 31, budget)] == [
        "stage seconds budget CPU",
        "quick 5 10 4",
        "slow 30 20 10 FAILED, over budget",
        "later not run",
        "new 1 1 has no budget",
        "total 31 40 15",
    ]


def test_the_tests_of_a_file_are_summed_for_each_stage(tmp_path):
    (tmp_path / "one.tests").write_text("2.0 a.py\n3.0 b.py\n2.0 a.py\n")
    (tmp_path / "two.tests").write_text("1.0 a.py\n")
    _, *rows = map(str.split, slowest_files(tmp_path))
    assert rows == [["one", "4", "a.py"], ["one", "3", "b.py"], ["two", "1", "a.py"]]
