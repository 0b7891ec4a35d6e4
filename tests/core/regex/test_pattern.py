"""Patterns against google-re2, and their limits."""

import itertools
import pickle
import random

import pytest
import re2

from rafka.core.regex.pattern import Pattern, PatternError

TOKENS = r"""
a a b A 1 - _ . .* * + ? *? {2} {1,} {0,2} {2,1} {,1} { } | | ( ( ) ) (a|b) (a*) () (?: (?i: (?i)a (?s). (?m)^ (?m)$ (?-i)b (?=
(?P<n> [ [^ ] ] [a-b] [^a] [b-a] [:upper:] [[:^lower:]] [[:no:]] ^ $ \A \z \b \B \d \W \s \n \. \- \x61 \x{41} \141 \1 \e
\pL \P{Lu} \p{^N} \p{Any} \Qa.\E
"""
TEXTS = ["".join(one) for length in range(3) for one in itertools.product("abA1-.\n", repeat=length)]


def outcomes(compile_, error, text):
    try:
        pattern = compile_(text)
    except error:
        return None
    return [one for one in (*TEXTS, "aaa", "abab", "a\nb", "a{,1}") if pattern.fullmatch(one)]


def test_random_patterns_are_refused_and_match_as_in_re2():
    chance, tokens, matching = random.Random(1), TOKENS.split(), 0
    for _ in range(3000):
        text = "".join(chance.choices(tokens, k=chance.randrange(6)))
        ours = outcomes(Pattern, PatternError, text)
        assert ours == outcomes(re2.compile, re2.error, text), text
        matching += bool(ours)
    assert matching > 1000


@pytest.mark.parametrize("text", ["(a*)*b", "(a|aa)+b", "(.*a){20}b"])
def test_a_pattern_that_backtracking_would_never_finish(text):
    pattern = pickle.loads(pickle.dumps(Pattern(text)))
    assert not pattern.fullmatch("a" * 10_000)
    assert pattern.fullmatch("a" * 10_000 + "b")


def test_the_cache_of_an_exponential_automaton_stays_bounded():
    pattern, text = Pattern("[ab]*a[ab]{20}"), "".join(random.Random(1).choices("ab", k=4000))
    assert pattern.fullmatch(text) == (text[-21] == "a")
    assert len(pattern._steps) < 2500


@pytest.mark.parametrize(
    "text", ["a" * 8001, "a{1001}", "(((){1000}){1000}){1000}", "(" * 3000, r"\p{Greek}", "\\"], ids=range(6)
)
def test_a_pattern_past_a_limit_is_refused(text):
    with pytest.raises(PatternError):
        Pattern(text)
