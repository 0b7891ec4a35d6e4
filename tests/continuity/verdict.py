"""The rule that every sequence must obey.

At rest, each result equals the database's answer, or `rafka health` names its program and a cause. After
the remedies that health prints, the results are equal again. A sequence that has lost nothing raises no alarm.
"""

import json
import re
import time

from tests.continuity.programs import PROGRAMS, STREAM_OPTIONS
from tests.continuity.shop import NEEDS, PATIENCE_S

REMEDIES_MAX = 12
APPENDED = {"till", "takings", "archive"}
"""The results that are made from appended records. Lost or repeated ones cannot be taken back, only accepted."""


def _alarms_at_rest(operator, causes):
    """Wait until every result is right or has an alarm. Return health's line for each program that has one."""
    shop = operator.shop
    shop.start(*PROGRAMS)
    # A result can only be equal once its programs have passed this sale, and so any earlier gap.
    shop.sell()
    shop.launch()
    time.sleep(0.6)  # with the first pause, long enough for the programs to register
    quiet_until = time.monotonic() + PATIENCE_S / 2
    for _ in shop.pauses(PATIENCE_S):
        wrong = shop.wrong() - operator.given_up
        if wrong and not operator.may_have_lost and time.monotonic() < quiet_until:
            continue  # health is costly, and no alarm could explain these results
        done = shop.attempt("health", "--programs", "--strict", "--json")
        report = json.loads(done.stdout)
        alarms = {}
        is_starting = False
        for program in report.get("programs", ()):
            name = program["name"]
            has_remedy = program["state"] in ("failed", "waiting") and "`rafka " in program["error"]
            if has_remedy or program["divergences"] or program["diverged_upstream"]:
                alarms[name] = " ".join(line for line in report["problems"] if line.split()[1] == name)
            elif name in NEEDS:  # the mirror of an earlier failover stays stopped
                is_starting = True
        has_causes = all(cause in alarms.get(name, "") for name, cause in causes.items())
        if wrong <= alarms.keys() and has_causes and not is_starting:
            assert done.returncode == 1 or not alarms
            return alarms
    silent = {name: (rows, shop.expected(name)) for name, rows in shop.actual(wrong - alarms.keys()).items()}
    raise AssertionError(f"silently wrong: {sorted(silent)}; {report['problems']}; {silent}")


def _apply_remedy(operator, name, line):
    shop = operator.shop
    commands = [
        command.split() for command in re.findall(r"`rafka ((?:rebuild|lineage --accept) [^`]+)`", line)
    ]
    print(line)
    assert commands, f"no remedy: {line}"
    is_rebuilt = commands[0][0] == "rebuild" and _rebuild(shop, name, commands[0])
    if name in APPENDED and not is_rebuilt:
        shop.rafka(*commands[-1])
        operator.given_up |= APPENDED if name == "till" else {name}


def _rebuild(shop, name, command):
    words = [word.replace("FILE.py", "tests.continuity.programs:SPENDING") for word in command]
    if "--application" in words:
        shop.stop(name)
        words += [f"--set={setting}={value}" for setting, value in STREAM_OPTIONS.items()]
    done = shop.attempt(*words, "--pipelines", shop.folder, "--wait", f"{PATIENCE_S}s")
    print(done.stdout, done.stderr, sep="")
    assert "cannot be rebuilt" not in done.stderr, "health has advised a rebuild"
    return done.returncode == 0


def check(operator, causes=None):
    """Assert the rule, and return the alarms that there were before the remedies. They must include `causes`."""
    first_alarms = alarms = _alarms_at_rest(operator, causes or {})
    assert operator.may_have_lost or not alarms, f"false alarm: {alarms}"
    for _ in range(REMEDIES_MAX):
        if not alarms:
            return first_alarms
        furthest_upstream = next(name for name in NEEDS if name in alarms)
        _apply_remedy(operator, furthest_upstream, alarms[furthest_upstream])
        alarms = _alarms_at_rest(operator, {})
    raise AssertionError(f"the remedies do not help: {alarms}")
