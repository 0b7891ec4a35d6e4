"""Saved verdicts are taken over only by the build that reached them."""

import pytest

from rafka.sim.runs import campaign
from rafka.sim.runs.campaign import Job, results_file_in, run_many


@pytest.mark.long
def test_each_build_runs_a_seed_itself_and_only_once(tmp_path, monkeypatch):
    job, were_new = Job("calm", time_ms=10), []
    for build in ("pure", "compiled", "pure", "compiled"):
        monkeypatch.setattr(campaign, "BUILD", build)
        run_many(job, [1], 1, results_file_in(tmp_path, job), lambda _, is_new: were_new.append(is_new))
    assert were_new == [True, True, False, False]


def test_two_campaigns_that_began_together_leave_a_readable_file(tmp_path):
    job, were_new = Job("calm", time_ms=10), []
    run_many(job, [1], 1, path := results_file_in(tmp_path, job), lambda *_: None)
    path.write_text(path.read_text() * 2)
    run_many(job, [1, 2], 1, path, lambda _, is_new: were_new.append(is_new))
    assert were_new == [False, True]
