"""Says what a move means for the source's data contracts. Their rules are copied, but their encryption keys are not."""

from typing import Final, NamedTuple

from ..schemas.export import Export
from ..schemas.resolver import context_of
from ..schemas.rules import keys_warning, shortened_list
from ..schemas.schema import Rule
from .survey import Selection

_RULE_SETTINGS: Final = ("defaultRuleSet", "overrideRuleSet")


class Review(NamedTuple):
    """`problems` stop a plan, and `warnings` do not."""

    problems: list[str]
    warnings: list[str]


def review_contracts(source: Export, topics: Selection, *, without_keys: bool) -> Review:
    """Reviews the rules in the source's registry.

    :param without_keys: the user has accepted that the encryption keys stay at the source
    """
    review = Review(problems=_setting_problems(source), warnings=[])
    if with_rules := _chosen_rules(source, topics):
        review.warnings.append(
            f"These subjects have rules: {shortened_list(with_rules)}. Only Confluent's serializers apply them, and "
            "Klamm's registry accepts no new or changed ones."
        )

    warning = encryption_warning(source, topics)
    if warning and without_keys:
        review.warnings.append(warning)
    elif warning:
        review.problems.append(
            f"the encryption keys. {warning} To move the records anyway, add --without-keys. To leave their topics at "
            "the source, use --exclude"
        )
    return review


def encryption_warning(source: Export, topics: Selection) -> str:
    """Says which of the chosen topics need keys that stay at the source, or returns ""."""
    return keys_warning(_chosen_rules(source, topics))


def _chosen_rules(source: Export, topics: Selection) -> dict[str, list[Rule]]:
    return {subject: rules for subject, rules in source.rules_by_subject().items() if _is_chosen(subject, topics)}


def _setting_problems(source: Export) -> list[str]:
    return [
        f"the setting {setting} of {owner or 'the registry'}, because Klamm adds no rules to new versions. Remove it "
        "at the source; existing versions keep their rules"
        for owner, config in sorted(source.configs.items())
        for setting in _RULE_SETTINGS
        if config.get(setting)
    ]


def _is_chosen(subject: str, topics: Selection) -> bool:
    """Returns False for the subject of a topic that is left out. A subject with another name may be any topic's."""
    topic, _, part = subject.removeprefix(context_of(subject)).rpartition("-")
    return part not in ("key", "value") or topics.has(topic)
