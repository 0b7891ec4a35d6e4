"""Saved verdicts are taken over only by the build that reached them."""

from types import SimpleNamespace

from rafka.sim.runs import campaign
from rafka.sim.runs.campaign import Job, results_file_in, run_many


def test_each_build_runs_a_seed_itself_and_only_once(tmp_path, monkeypatch):
    job, were_new = Job("calm", time_ms=10), []
    for build in ("pure", "compiled", "pure", "compiled"):
        monkeypatch.setattr(campaign, "FINDER", SimpleNamespace(build=build))
        run_many(job, [1], 1, results_file_in(tmp_path, job), lambda _, is_new: were_new.append(is_new))
    assert were_new == [True, True, False, False]
