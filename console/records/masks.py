"""Hides parts of records before anything else sees them: pages, searches, exports and the live view. Pure.

A mask names topics, and for the value, the key and the headers either fields or `*`, which means all of it. `email` is
a field of this name at any depth, `card.number` one that is directly in a field `card`. Upper and lower case are the
same. A step that only the decoder adds to a path, such as the branch of an Avro union, may be named or left out.
"""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import Any, Final

from ...base.exact_json import dump_json, parse_json
from ...operations.searched_text import folded, searched_text
from ...proto import dead_letter_headers
from ...proto.delays import names_for_rules

HIDDEN: Final = "***"
ALL: Final = "*"
_DEPTH_MAX: Final = 200
_ORIGIN_HEADERS: Final = frozenset(
    {
        dead_letter_headers.TOPIC,
        dead_letter_headers.PARTITION,
        dead_letter_headers.OFFSET,
        dead_letter_headers.GROUP,
        dead_letter_headers.DELIVERY_COUNT,
        dead_letter_headers.COPY_MISSING,
        dead_letter_headers.EARLIER_TOPICS,
    }
)
"""Pages find dead letters by these headers, so `*` leaves them visible."""

_QUOTED_STEP: Final = re.compile(r"""(?<![^.])(["'])(?P<name>.+?)\1(?![^.])""")
_EXTENSION_STEP: Final = re.compile(r"(?<![^.])\[[A-Za-z_][\w.]*\](?![^.])")
_OTHER_NOTATION: Final = re.compile(r"[][*,|]|^[\s./^]|^\$(\.|$)|[\s.$]$|\.[\s.]|\s\.")
"""Signs of JSONPath, jq, JSON Pointer, patterns and lists. They would be taken for a part of a name."""

type _Paths = frozenset[tuple[str, ...]]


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

    def hides_header(self, name: str) -> bool:
        return name.lower() in self.headers or (ALL in self.headers and name not in _ORIGIN_HEADERS)


def parse_field(text: str) -> str:
    """Returns a field as a `Mask` has it. A step in quotes may have any characters.

    :raises ValueError: it is written as other tools want it, and would hide nothing
    """
    if text != ALL and _OTHER_NOTATION.search(_EXTENSION_STEP.sub("name", _QUOTED_STEP.sub("name", text))):
        raise ValueError(
            f"{text!r} would hide nothing; {_advice_for(text)}. If a name really has such characters, put it in "
            """quotes, as in '"tags[]"'"""
        )
    return _QUOTED_STEP.sub(r"\g<name>", text).lower()


def _advice_for(text: str) -> str:
    fields = []
    for path in re.split(r"[,|]", text):
        path = re.sub(r"^\s*(\^|\$(?=[.[]))|\[[0-9*]*\]|\$\s*$", "", path)
        steps = [step.strip(" '\"") for step in re.split(r"[]./[]", path)]
        fields.append(".".join(step for step in steps if step.strip(ALL)))
    if not all(fields) or any(ALL in field for field in fields):
        return 'write the whole name of each field, as in ["email", "card.number"]'
    return f"write {dump_json(fields)}"


def fits_topic(pattern: str, topic: str) -> bool:
    """Returns True if a shell pattern covers the topic. That of a topic also covers its inbox and its ladder."""
    return any(fnmatchcase(name, pattern) for name in names_for_rules(topic))


def idle_mask_notices(masks: tuple[Mask, ...], topics: Collection[str]) -> list[str]:
    """Returns a sentence for each mask that fits none of the topics. Its topic may be misspelled, or still to come."""
    patterns = dict.fromkeys(mask.topics for mask in masks)
    return [
        f"The mask for {pattern!r} fits no topic that you can see, so check its spelling."
        for pattern in patterns
        if not any(fits_topic(pattern, topic) for topic in topics)
    ]


def mask_of(topic: str, masks: tuple[Mask, ...]) -> TopicMask:
    """Joins all rules for a topic. An inbox and a ladder also have those of their topic."""
    matching = [mask for mask in masks if fits_topic(mask.topics, topic)]
    return TopicMask(
        frozenset().union(*(mask.value for mask in matching)),
        frozenset().union(*(mask.key for mask in matching)),
        frozenset().union(*(mask.headers for mask in matching)),
    )


def mask_of_record(topic: str, headers: Sequence[tuple[str, bytes | None]], masks: tuple[Mask, ...]) -> TopicMask:
    """Returns the mask of a record. A dead letter is a copy, so the rules of its source topics also apply. Any rule
    hides its reason, which may quote the record.
    """
    joined = mask_of(topic, masks)
    for source in (mask_of(source, masks) for source in dead_letter_headers.source_topics(headers)):
        joined = TopicMask(joined.value | source.value, joined.key | source.key, joined.headers | source.headers)
    if joined == TopicMask():
        return joined
    return replace(joined, headers=joined.headers | {dead_letter_headers.MESSAGE})


def hide(content: Any, fields: frozenset[str], branch_names: frozenset[str] = frozenset()) -> Any:
    """Returns JSON content without the values of these fields.

    Anything outside a field, such as a text or the plain values of a list, is hidden: it could be anything.

    :param branch_names: the keys in the content that name a branch of an Avro union
    """
    if ALL in fields:
        return HIDDEN
    paths = frozenset(tuple(field.split(".")) for field in fields)
    return _Hiding(paths, branch_names).hide(content, None, 0)


@dataclass(frozen=True, slots=True)
class _Hiding:
    """Walks through one record. `begun` holds the rest of each path whose beginning leads to the content, and is None
    outside of all fields.
    """

    paths: _Paths
    branch_names: frozenset[str]

    def hide(self, content: Any, begun: _Paths | None, depth: int) -> Any:
        if depth > _DEPTH_MAX:
            return HIDDEN
        if isinstance(content, dict):
            kept = {}
            for name, member in content.items():
                inner = self._enter(content, name, begun)
                kept[name] = HIDDEN if inner and () in inner else self.hide(member, inner, depth + 1)
            return kept
        if isinstance(content, list):
            return [self.hide(element, begun, depth + 1) for element in content]
        if begun is None:
            return HIDDEN
        return self._hide_in_text(content, begun, depth) if isinstance(content, str) else content

    def _enter(self, content: dict[str, Any], name: str, begun: _Paths | None) -> _Paths | None:
        """Returns `begun` for one member of an object."""
        inner = self._after(name, begun)
        if name.startswith("["):  # a Protobuf extension, such as [shop.number]
            inner |= self._after(name.strip("[]").rpartition(".")[2], begun)
        is_branch = len(content) == 1 and name in self.branch_names
        is_content_of_any = name == "value" and content.keys() == {"@type", "value"}  # Protobuf's Any
        if not is_branch and not is_content_of_any:
            return inner
        if begun is None:
            return inner or None
        return inner | begun

    def _after(self, name: str, begun: _Paths | None) -> _Paths:
        rests = begun or frozenset()
        for step in name.lower().split("."):
            rests = frozenset(path[1:] for path in rests | self.paths if path[:1] == (step,))
        return rests

    def _hide_in_text(self, text: str, begun: _Paths, depth: int) -> str:
        """Hides fields inside a text.

        A text can be JSON itself, as in envelopes. If that is broken, it is hidden if it may have one of the fields.
        """
        if not text.lstrip().startswith(("{", "[", '"')):
            return text
        try:
            inner = parse_json(text)
        except ValueError:
            searched = searched_text(text)
            return HIDDEN if any(folded(path[-1]) in searched for path in self.paths) else text
        return dump_json(self.hide(inner, begun, depth + 1))
