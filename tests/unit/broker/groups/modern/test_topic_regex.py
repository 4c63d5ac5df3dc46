"""Regular expressions for topic names: what Kafka accepts, which topics match, and how much work an expression may
cause.
"""

import itertools
import random
import re
import string
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from klamm.broker.groups.modern import topic_regex
from klamm.broker.groups.modern.topic_regex import InvalidTopicRegexError, TopicRegex

NAMES = ("foo", "foo-1", "foo_2", "Foo.bar", "bar", "a.b", "aXb", "__consumer_offsets", "x" * 249)
COSTLY = ".*[a-m].{200}"  # RE2 needs a millisecond for each long name


def random_names(count: int) -> list[str]:
    dice = random.Random(2)
    return ["".join(dice.choices(string.ascii_letters, k=249)) for _ in range(count)]


@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        ("foo", {"foo"}),
        ("^foo.*$", {"foo", "foo-1", "foo_2"}),
        ("fo", set()),
        ("^bar|^foo", {"foo", "bar"}),
        ("(?i)foo.*", {"foo", "foo-1", "foo_2", "Foo.bar"}),
        ("(?i:F)oo", {"foo"}),
        ("((?i)F)oo|BAR", {"foo"}),
        (r"a\.b", {"a.b"}),
        (r"\Qa.b\E", {"a.b"}),
        (r"\x61.\x{62}", {"a.b", "aXb"}),
        (r".*\d", {"foo-1", "foo_2"}),
        (r".*\b1", {"foo-1"}),
        (r".*\B2", {"foo_2"}),
        (r"[[:alpha:]]+", {"foo", "bar", "aXb", "x" * 249}),
        (r"[^[:lower:]]oo\.\w+", {"Foo.bar"}),
        (r"\p{Lu}.*", {"Foo.bar"}),
        (r"\PL{2}\w*", {"__consumer_offsets"}),
        (r"(?P<n>f)(?<m>o){2}", {"foo"}),
        (r"(?P<1>f)oo", {"foo"}),
        (r"f{1}o{2,}", {"foo"}),
        ("ü?[^日]*|日本", {*NAMES}),
        (r"a{,1}", set()),
        (r"x{200,249}", {"x" * 249}),
        (r"[]a].[b-]", {"a.b", "aXb"}),
        ("", set()),
        ("()|foo", {"foo"}),
    ],
)
def test_what_matches(pattern: str, matches: set[str]) -> None:
    assert TopicRegex(pattern).matching(NAMES) == matches


@pytest.mark.parametrize(
    "pattern",
    [
        *("(", ")", "a)", "*", "a**", "a{2}{3}", "[", "[z-a]", "[[:x:]]", "\\"),
        *("(?=a)", "(?!a)", "(?<=a)", "(?<!a)", r"(a)\1", "(?P=n)", "(?z)"),
        *("a{1001}", "a{3,2}", r"\C", r"\p{Nowhere}", r"\x{110000}", r"\xg0"),
        *("(" * 101, "a" * 10_001, "(a{1000}){1000}", "(((){1000}){1000}){1000}"),
        *("(?:" + "|" * 9_900 + "){1000}", "(?:(?:" + "a{0}" * 2_480 + "){1000}){1000}"),
        "(.?){1000}(.?){1000}|x1",
    ],
)
def test_what_is_no_expression(pattern: str) -> None:
    with pytest.raises(InvalidTopicRegexError):
        TopicRegex(pattern)


@pytest.mark.parametrize("pattern", ["(a*)*b", "(a|a)*b", "(a|aa)+b", "(.*a){12}b", "(a+)+$b"])
def test_what_stops_a_backtracking_engine_costs_nothing(pattern: str) -> None:
    assert TopicRegex(pattern).matching(["a" * 249 for _ in range(100)]) == frozenset()


def test_what_costs_too_much_is_refused() -> None:
    with pytest.raises(InvalidTopicRegexError, match="too long"):
        TopicRegex(COSTLY).matching(random_names(1_000))
    with pytest.raises(InvalidTopicRegexError, match="too large"):
        TopicRegex(".{0,300}.{0,300}.{0,300}!")
    with pytest.raises(InvalidTopicRegexError, match="Unicode"):
        TopicRegex(r"(?i)\PL*" * 1_000)  # RE2 would parse it for half a second


def test_the_time_is_checked_after_each_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """One long name can take as long as thousands of ordinary ones."""
    clock = itertools.count()
    monkeypatch.setattr(topic_regex, "thread_time", lambda: float(next(clock)))
    regex = TopicRegex("a")
    matched = []
    monkeypatch.setattr(regex, "_compiled", SimpleNamespace(Match=matched.append))
    with pytest.raises(InvalidTopicRegexError, match="too long"):
        regex.matching(["a", "b", "c"])
    assert len(matched) == 1


def test_honest_expressions_cost_little_however_many_topics_there_are() -> None:
    names = [f"com.example.production.eu-1.{number % 97}.orders-and-payments.v{number}" for number in range(10_000)]
    some = names[::100]
    for pattern, expected in (
        (".*", names),
        ("|".join(some), some),
        ("|".join(random_names(39)), []),
        (r"[a-z]{1,63}(\.[a-z0-9-]{1,63}){0,8}", names),
        (r".*\.(orders|payments|orders-and-payments)\..*", names),
    ):
        assert TopicRegex(pattern).matching(names) == set(expected)


def test_names_that_were_looked_at_cost_nothing_and_the_others_are_limited_together() -> None:
    regex = TopicRegex(COSTLY)
    names = random_names(20)
    matching = regex.matching(names, seconds_max=60)
    assert regex.seconds > 0
    assert regex.matching([*names, "f"], seconds_max=0.001) == matching
    regex.matching(["f"], seconds_max=0)
    assert regex.seconds == 0
    with pytest.raises(InvalidTopicRegexError, match="too long"):
        TopicRegex(COSTLY).matching(names, seconds_max=0.001)


def test_what_is_wrong_is_said() -> None:
    with pytest.raises(InvalidTopicRegexError, match=r"^missing \): \(a$"):
        TopicRegex("(a")


def _random_pattern(dice: random.Random, depth: int) -> str:
    atoms = ["a", "b", "A", "1", ".", "[ab]", "[^a]", r"\.", r"\w", r"\d", r"\W", "_", "[a-b1]", r"\b", r"\B", "^", "$"]
    kind = dice.randrange(6) if depth else 0
    if kind == 0:
        return dice.choice(atoms)
    inner = _random_pattern(dice, depth - 1)
    if kind == 1:
        return inner + _random_pattern(dice, depth - 1)
    if kind == 2:
        return f"({inner}|{_random_pattern(dice, depth - 1)})"
    if kind == 3:
        return f"(?:{inner})" + dice.choice(["*", "+", "?", "{2}", "{1,2}", "{0,}", "*?"])
    return f"({inner})" if kind == 4 else inner + dice.choice(atoms)


def test_it_agrees_with_python_where_both_know_the_syntax() -> None:
    dice = random.Random(848)
    names = ["".join(dice.choices("ab1_.-A", k=dice.randrange(1, 6))) for _ in range(200)]
    for _ in range(400):
        pattern = _random_pattern(dice, 4)
        expected = frozenset(name for name in names if re.fullmatch(pattern, name))
        assert TopicRegex(pattern).matching(names) == expected, pattern


@given(st.text(alphabet="ab()[]{}*+?|\\^$.-,:PQEdwpLx123<>i ", max_size=30))
def test_hostile_patterns_raise_nothing_else(pattern: str) -> None:
    try:
        TopicRegex(pattern).matching(NAMES)
    except InvalidTopicRegexError:
        pass
