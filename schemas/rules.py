"""The rules of Confluent's data contracts, which encrypt, check or convert records in a client.

Klamm applies none. So its writers refuse a subject whose rules a writer must apply, and its readers warn.
Which rules a client runs, and when, follows `serde.py` in confluent-kafka 2.16. Clients never read the settings
`defaultRuleSet` and `overrideRuleSet`: the registry merges them into each new version.
"""

import functools
import logging
from collections.abc import Iterable, Mapping
from typing import Any, Final

from ..base.escaping import printable
from .schema import InvalidSchemaError, Rule

logger = logging.getLogger(__name__)

_PHASES: Final = ("domain", "encoding", "migration")
_CLIENT_ENVIRONMENTS: Final = ("ALL", "CLIENT")
_WRITER_MODES: Final = ("WRITE", "WRITEREAD")
_ENCRYPTING_TYPES: Final = ("ENCRYPT", "ENCRYPT_PAYLOAD")
_LIST_CHARACTERS_MAX: Final = 300
_WARNINGS_KEPT_MAX: Final = 1_000
_WRITER_ADVICE: Final = (
    "Write these records with Confluent's serializers and use.latest.version, so that the rules are applied"
)


def rules_in(document: Mapping[str, Any]) -> tuple[Rule, ...]:
    """Reads the rules of a registry's response.

    :raises TypeError, AttributeError: its rule set has the wrong shape
    """
    rule_set = document.get("ruleSet") or {}
    is_for_clients = (rule_set.get("enableAt") or "ALL") in _CLIENT_ENVIRONMENTS
    return tuple(
        Rule(
            name=str(rule.get("name") or ""),
            phase=phase,
            type=str(rule.get("type") or "").upper(),
            mode=str(rule.get("mode") or "WRITEREAD"),
            tags=tuple(map(str, rule.get("tags") or ())),
            expression=str(rule.get("expr") or ""),
            is_enabled=is_for_clients and not rule.get("disabled"),
        )
        for phase in _PHASES
        for rule in rule_set.get(f"{phase}Rules") or ()
    )


def describe(rule: Rule) -> str:
    """Returns one line that says what a rule does."""
    facts = [rule.type, f"mode {rule.mode}"]
    if rule.tags:
        facts.append(f"tags {' '.join(rule.tags)}")
    if not rule.is_enabled:
        facts.append("disabled")
    expression = f": {rule.expression}" if rule.expression else ""
    return f"{rule.phase} rule {rule.name}: {', '.join(facts)}{expression}"


def check_writable(subject: str, rules: Iterable[Rule], advice: str = _WRITER_ADVICE) -> None:
    """Checks that records can be written without applying a rule.

    A rule counts even if its `onFailure` lets a client go on, because it could then never succeed.

    :raises InvalidSchemaError: a writer would have to apply one
    """
    required = [rule for rule in rules if rule.is_enabled and rule.phase != "migration" and rule.mode in _WRITER_MODES]
    if required:
        raise InvalidSchemaError(f"{subject} has rules that Klamm cannot apply: {_names(required)}. {advice}")


def reader_warning(subject: str, rules: Iterable[Rule]) -> str:
    """Says which rules a reader leaves out, or returns "" if there is none for readers."""
    skipped = [rule for rule in rules if rule.is_enabled and rule.mode != "WRITE"]
    if not skipped:
        return ""
    outcome = "What they encrypt stays encrypted." if _encrypts(skipped) else "Records are read as they were written."
    return f"{subject} has rules that Klamm does not apply: {_names(skipped)}. {outcome}"


def warn_reader(subject: str, rules: Iterable[Rule]) -> None:
    """Logs the `reader_warning`, if there is one, and if this process has not logged it yet."""
    if warning := reader_warning(subject, rules):
        _log_once(warning)


def keys_warning(rules_by_subject: Mapping[str, Iterable[Rule]]) -> str:
    """Says what a move to Klamm's registry means for the subjects with encryption, or returns "" if there are none."""
    subjects = [subject for subject, rules in rules_by_subject.items() if _encrypts(rules)]
    if not subjects:
        return ""
    return (
        f"The rules of {shortened_list(subjects)} encrypt data, and Klamm neither copies nor serves the keys. Programs "
        "that use these subjects must stay on the old registry. If its keys are deleted, the data is lost."
    )


def shortened_list(names: Iterable[str]) -> str:
    """Joins names from a registry for a message, which must stay short however many they are."""
    text = printable(", ".join(names))  # it also goes into the logs of programs
    return text if len(text) <= _LIST_CHARACTERS_MAX else f"{text[:_LIST_CHARACTERS_MAX]}..."


@functools.lru_cache(_WARNINGS_KEPT_MAX)
def _log_once(warning: str) -> None:
    logger.warning("%s", warning)


def _encrypts(rules: Iterable[Rule]) -> bool:
    """Returns True if records may be encrypted. A disabled rule counts, because it may have run earlier."""
    return any(rule.type in _ENCRYPTING_TYPES for rule in rules)


def _names(rules: Iterable[Rule]) -> str:
    return shortened_list(f"{rule.name} ({rule.type})" for rule in rules)
