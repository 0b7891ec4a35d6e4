"""The promises about jobs hold under faults, and the model notices when they are broken."""

from collections.abc import Callable
from typing import Any

import pytest

from rafka.jobs import dispatcher
from rafka.jobs.deliveries import JobDelivery
from rafka.jobs.dispatcher import Dispatcher
from tests.jobs.model import JobWorld


@pytest.mark.parametrize("seeds", [range(60), pytest.param(range(60, 3000), marks=pytest.mark.long)], ids=str)
def test_jobs_keep_their_promises_under_faults(seeds: range) -> None:
    for seed in seeds:
        try:
            JobWorld(seed).run()
        except AssertionError as error:
            error.add_note(f"with the seed {seed}")
            raise


def _nothing(*_: object) -> None:
    pass


def _wrapped(owner: object, name: str, change: Callable[..., Any]) -> tuple[object, str, Callable[..., Any]]:
    original = getattr(owner, name)
    return owner, name, lambda *arguments: change(original, *arguments)


def _return_at_once(self: Any, row: Any) -> None:
    if row.rate_permit:
        self._return_permit(row.rate_permit)
        row.rate_permit = b""


def _retry_without_key(admit: Any, self: Any, row: Any) -> None:
    if row.key_permit:
        self._return_permit(row.key_permit)
        row.key_permit = b""
    admit(self, row)


BUGS = {
    "a lost job is not reported": ((Dispatcher, "take_lost_job", _nothing), "never ends|left in the store"),
    "a repeated report counts": (
        (Dispatcher, "_is_awaited", lambda *_: True),
        "twice|two at once|order|results",
    ),
    "a reported job runs again": ((JobDelivery, "is_reported", lambda *_: False), "two at once|out of order"),
    "a retry gives up its key": (_wrapped(Dispatcher, "_admit", _retry_without_key), "out of order"),
    "a key is never freed": ((Dispatcher, "_open", _nothing), "never ends"),
    "a rate has no period": ((Dispatcher, "_return_rate_permit_later", _return_at_once), "over the rate"),
    "timers fire early": (
        _wrapped(Dispatcher, "tick", lambda tick, self, now: tick(self, now + 900)),
        "early|rate",
    ),
    "results share a place": (
        _wrapped(dispatcher, "result_key", lambda key, job, _: key(job, 0)),
        "wrong results",
    ),
    "the last step is not told": ((Dispatcher, "_tell_next_step", _nothing), "never ends"),
    "cron ignores its zone": (
        _wrapped(
            dispatcher,
            "next_cron_time",
            lambda time, expression, _, after: time(expression, "Etc/GMT-2", after),
        ),
        "wrong time",
    ),
    "an unknown task is fatal": (("rafka.jobs.deliveries.MISSES_MAX", 0), "dead without a failure"),
    "rows never expire": ((Dispatcher, "_expire", _nothing), "left in the store"),
}


@pytest.mark.parametrize("bug", BUGS)
def test_the_model_finds_a_planted_bug(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    patch, symptom = BUGS[bug]
    monkeypatch.setattr(*patch)  # type: ignore[call-overload]
    with pytest.raises(AssertionError, match=symptom):
        test_jobs_keep_their_promises_under_faults(range(200))
