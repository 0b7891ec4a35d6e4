"""A protected value passes through a chain of programs, and is nowhere that its protection rules out."""

import gzip
import json
from base64 import b64encode
from itertools import product
from random import Random

import pytest

from tests.leaks import outlets
from tests.leaks.clusters import Refused, Site
from tests.leaks.programs import PROGRAMS, Step, drawn_chain
from tests.leaks.protections import PROTECTIONS
from tests.leaks.secret import address, has_secret

pytestmark = pytest.mark.timeout(600)

SEEDS = range(5)
KNOWN_CHAINS = [
    ("mask", [Step("fork")]),
    ("encrypted_topic", [Step("pipeline", has_own_output=True)]),
    ("console_mask", [Step("insert"), Step("view")]),
    ("console_topic_mask", [Step("view", derives=True), Step("queue")]),
    ("acl", [Step("application", fails=True, stops=True)]),
]
"""Chains that have leaked."""
QUICK_CASES = [(protection, 0) for protection in sorted(PROTECTIONS.keys() - dict(KNOWN_CHAINS))]
"""One generated chain for each protection that has no known one. The others are marked `long`."""
CASES = [
    pytest.param(*case, marks=() if case in QUICK_CASES else pytest.mark.long)
    for case in product(PROTECTIONS, SEEDS)
]


def check(folder, name, chain):
    """Run a chain, and search the places in which the protection promises that the secret is absent."""
    protection = PROTECTIONS[name]
    with Site(folder, may_type_secret=protection.may_type_secret) as site:
        rows = protection.plant(site.add_cluster())
        for number, step in enumerate(chain):
            try:
                rows = PROGRAMS[step.kind](step, rows, f"p{number}")
            except Refused as refusal:
                if not (protection.may_refuse and "encryption.key" in str(refusal)):
                    raise
        # The search would prove nothing if the secret had not come this far.
        values = b"".join(record.value or b"" for record in rows.cluster.records(rows.topic))
        assert values
        assert has_secret(values) == protection.keeps_secret
        places = list(protection.places(site, rows))
        places += [place for cluster in site.clusters for place in outlets.diagnostics(cluster)]
    leaks = sorted({place for place, content in places if has_secret(content)})
    assert not leaks, f"the secret is in: {'; '.join(leaks)}"


def _id(value):
    return value if isinstance(value, str) else ",".join(map(str, value))


@pytest.mark.sampled("protection", "chain")
@pytest.mark.parametrize(("protection", "chain"), KNOWN_CHAINS, ids=_id)
def test_a_known_chain_leaks_nothing(tmp_path, protection, chain):
    check(tmp_path, protection, chain)


@pytest.mark.sampled("protection")
@pytest.mark.parametrize(("protection", "seed"), CASES)
def test_a_generated_chain_leaks_nothing(tmp_path, protection, seed):
    kinds = sorted(PROGRAMS.keys() - PROTECTIONS[protection].excluded_programs)
    chain = drawn_chain(Random(f"{protection} {seed}"), kinds)
    print(*chain)
    check(tmp_path, protection, chain)


@pytest.mark.parametrize("before", [b"", b"a", b"ab"])
def test_the_search_knows_the_usual_encodings(before):
    data = before + address(1).encode()
    text = data.decode()
    forms = data, b64encode(data), data.hex(" "), text.upper(), text.encode("utf-16"), gzip.compress(data)
    assert all(map(has_secret, [*forms, json.dumps(text)]))
    assert not has_secret(before + b"ada@example.com")
