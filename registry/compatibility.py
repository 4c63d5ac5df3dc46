"""Which versions a new schema is compared with, and what the differences mean. Pure."""

from typing import Final, NamedTuple

from ..schemas.schema import InvalidSchemaError, directions_of
from .decision import Answers, Compare
from .lookups import resolve
from .state import State
from .subjects import split
from .version import Content, Version

_MESSAGES_MAX: Final = 50


class Verdict(NamedTuple):
    """The reasons to refuse a schema, and the hazards that only cause a warning."""

    errors: list[str]
    warnings: list[str]


def judge(state: State, answers: Answers, subject: str, content: Content, only: Version | None = None) -> Verdict:
    """Compares a valid schema with the versions that the subject's level names, or with `only` that one."""
    config = state.config(subject)
    level = config["compatibilityLevel"]
    directions = directions_of(level)
    olds = [only] if only else _same_group(state.versions(subject), content, config.get("compatibilityGroup"))
    olds = olds[::-1] if level.endswith("_TRANSITIVE") else olds[-1:]
    if not directions or not olds:
        return Verdict([], [])
    context = split(subject)[0]
    lenient = config.get("compatibilityPolicy") == "LENIENT"
    new = resolve(state, context, content)
    errors = {_other_format(content, old): old.version for old in olds if old.content.type != content.type}
    warnings: dict[str, int] = {}
    pairs = [(old, direction) for old in olds if old.content.type == content.type for direction in directions]
    questions = [Compare(new, resolve(state, context, old.content), direction, lenient) for old, direction in pairs]
    for (old, _), answer in zip(pairs, answers.to_all(questions), strict=True):
        if isinstance(answer, InvalidSchemaError):
            errors.setdefault(f"The schemas cannot be compared: {answer}. The level NONE skips this.", old.version)
            continue
        for difference in answer:
            is_refused = difference.is_refused if state.refuses_wrong_values else difference.is_incompatible
            findings = errors if is_refused or (config.get("strict") and not difference.is_remark) else warnings
            findings.setdefault(str(difference), old.version)
    return Verdict(_messages(errors), _messages(warnings))


def _same_group(versions: list[Version], content: Content, group: str | None) -> list[Version]:
    """Returns the versions to compare a schema with.

    With a `compatibilityGroup`, only versions that agree in this property of their metadata are compared.
    """
    if not group:
        return versions
    value = (content.metadata or {}).get("properties", {}).get(group)
    return [version for version in versions if version.properties.get(group) == value]


def _other_format(content: Content, old: Version) -> str:
    return f"The format changes from {old.content.type} to {content.type}. Use a new subject, or the level NONE."


def _messages(findings: dict[str, int]) -> list[str]:
    messages = [f"{text} (Compared with version {version}.)" for text, version in findings.items()]
    more = len(messages) - _MESSAGES_MAX
    return messages if more <= 0 else [*messages[:_MESSAGES_MAX], f"There are {more} more."]
