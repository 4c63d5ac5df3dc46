"""Users' names from the subjects of certificates (KIP-371)."""

import re

import pytest
from harness.repository import ROOT
from klamm.node.security.principal_rules import parse_principal_rules, user_name

SUBJECT = "CN=Ann Lee,OU=Search,O=Example"


@pytest.mark.parametrize(
    ("rules", "name"),
    [
        ("", SUBJECT),
        ("DEFAULT", SUBJECT),
        (r"RULE:^CN=(.*?),OU=.*$/$1/", "Ann Lee"),
        (r"RULE:^CN=(.*?),OU=(.*?),O=(.*)$/$1@$2/L", "ann lee@search"),
        (r"RULE:^CN=(.*?),.*$/$1/U, DEFAULT", "ANN LEE"),
        (r"RULE:^CN=eve.*$/eve/, RULE:^CN=(\w+).*$/$1/", "Ann"),  # the first that matches
        (r"RULE:^CN=(?!Ann)(.*)$/other/, RULE:^CN=(?!Eve)(\w+).*$/$1/", "Ann"),
        (r"RULE:CN=Ann/ann/", None),  # the whole subject must match
        (r"RULE:^CN=(\w+) .*$/$12/", "Ann2"),  # there is no group 12
        (r"RULE:^CN=(\w+) .*$/$1-$3/", "Ann-$3"),
        (r"RULE:^CN=(\w+) .*$/\$1\//", "$1/"),
    ],
)
def test_the_first_rule_that_matches_gives_the_name(rules: str, name: str | None) -> None:
    assert user_name(parse_principal_rules(rules), SUBJECT) == name


@pytest.mark.parametrize(
    "rules", ["CN=ann", "RULE:a/b", "RULE:a/b/X", "DEFAULT DEFAULT", "RULE:(/b/", r"RULE:(a)\1/b/"]
)
def test_a_rule_that_is_not_valid_is_refused(rules: str) -> None:
    with pytest.raises(ValueError, match=r"must be DEFAULT or RULE|no valid pattern"):
        parse_principal_rules(rules)


def test_no_subject_makes_a_pattern_slow() -> None:
    """A pattern for which Python's own engine would need years."""
    assert user_name(parse_principal_rules("RULE:(a+)+b/x/"), "a" * 10_000) is None


@pytest.mark.parametrize("page", ["security/index.md", "reference/configuration.md"])
def test_the_rule_in_the_documentation_gives_no_two_subjects_one_name(page: str) -> None:
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    examples = re.findall(r"RULE:\^[^`\s]+", text)
    subjects = ("CN=Smith", r"CN=Smith\, Ann", r"CN=Smith\, Bob", "CN=Smith,OU=Guests")
    assert examples
    for rules in map(parse_principal_rules, examples):
        names = [user_name(rules, f"{subject},O=Example") for subject in subjects]
        assert names[0] == "Smith" and len(set(names)) == len(subjects)


def test_a_long_subject_is_refused_where_a_pattern_backtracks() -> None:
    assert user_name(parse_principal_rules("RULE:(?!b)a*/x/,DEFAULT"), "a" * 10_000) is None
