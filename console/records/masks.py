"""Hides parts of records before anything else sees them: pages, searches, exports and the live view. Pure.

A mask names topics, and for the value, the key and the headers either fields or `*`, which means all of it. `email` is
a field of this name at any depth, `card.number` one that is directly in a field `card`. Upper and lower case are the
same.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, Final

from ...proto import dead_letter_headers
from ...proto.delays import names_for_rules

HIDDEN: Final = "***"
ALL: Final = "*"
_DEPTH_MAX: Final = 200


@dataclass(frozen=True, slots=True)
class Mask:
    """One rule. `topics` is a shell pattern such as `customers-*`. The fields are in lower case."""

    topics: str
    value: frozenset[str] = frozenset()
    key: frozenset[str] = frozenset()
    headers: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class TopicMask:
    """Everything that is hidden in one topic."""

    value: frozenset[str] = frozenset()
    key: frozenset[str] = frozenset()
    headers: frozenset[str] = frozenset()

    def header(self, name: str, text: str) -> str:
        """Returns the header as it may be shown."""
        return HIDDEN if ALL in self.headers or name.lower() in self.headers else text


def mask_of(topic: str, masks: tuple[Mask, ...]) -> TopicMask:
    """Joins all rules for a topic. An inbox and a ladder also have those of their topic."""
    matching = [mask for mask in masks if any(fnmatchcase(name, mask.topics) for name in names_for_rules(topic))]
    return TopicMask(
        frozenset().union(*(mask.value for mask in matching)),
        frozenset().union(*(mask.key for mask in matching)),
        frozenset().union(*(mask.headers for mask in matching)),
    )


def mask_of_record(topic: str, headers: Sequence[tuple[str, bytes | None]], masks: tuple[Mask, ...]) -> TopicMask:
    """Returns the mask of a record. A dead letter is a copy, so the rules of its source topics also apply. They
    leave its origin visible, but hide its reason, which may quote the record.
    """
    sources = dead_letter_headers.source_topics(headers)
    own = mask_of(topic, masks)
    for source in (mask_of(source, masks) for source in sources):
        if source != TopicMask():
            names = (name.lower() for name, _ in headers if not name.startswith(dead_letter_headers.PREFIX))
            hidden = {*(names if ALL in source.headers else source.headers), dead_letter_headers.MESSAGE}
            own = TopicMask(own.value | source.value, own.key | source.key, own.headers | hidden)
    return own


def hide(content: Any, fields: frozenset[str]) -> Any:
    """Returns JSON content without the values of these fields.

    Anything outside a field, such as a text or the plain values of a list, is hidden: it could be anything.
    """
    return HIDDEN if ALL in fields else _hide(content, fields, "", 0)


def _hide(content: Any, fields: frozenset[str], path: str, depth: int) -> Any:
    if depth > _DEPTH_MAX:
        return HIDDEN
    if isinstance(content, dict):
        kept = {}
        for name, member in content.items():
            inner = f"{path}.{name.lower()}"
            kept[name] = HIDDEN if _is_hidden(inner, fields) else _hide(member, fields, inner, depth + 1)
        return kept
    if isinstance(content, list):
        return [_hide(element, fields, path, depth + 1) for element in content]
    if not path:
        return HIDDEN
    return _hide_in_text(content, fields, path, depth) if isinstance(content, str) else content


def _hide_in_text(text: str, fields: frozenset[str], path: str, depth: int) -> str:
    """Hides fields inside a text.

    A text can be JSON itself, as in envelopes. If that is broken, it is hidden if it may have one of the fields.
    """
    if not text.lstrip().startswith(("{", "[", '"')):
        return text
    try:
        inner = json.loads(text)
    except (ValueError, RecursionError):
        lower = text.lower()
        return HIDDEN if any(field.rpartition(".")[2] in lower for field in fields) else text
    return json.dumps(_hide(inner, fields, path, depth + 1), ensure_ascii=False)


def _is_hidden(path: str, fields: frozenset[str]) -> bool:
    """Returns True if the field at `path`, which begins with a dot, is hidden."""
    return any(path.endswith(f".{field}") for field in fields)
