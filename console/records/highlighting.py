"""Text for the eye: JSON's escapes as characters, the matches of a search, and the colors of a schema. Pure.

Every function that returns `Markup` has escaped its text.
"""

import json
import re
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate, islice
from typing import Final
from unicodedata import normalize

from markupsafe import Markup, escape

_MARKS_MAX: Final = 1_000
_JSON_START: Final = re.compile(r'\s*[{\["]')
_ESCAPE: Final = re.compile(r"\\\\|\\ud[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2}|\\u[0-9a-f]{4}", re.IGNORECASE)
_SCHEMA_TOKEN: Final = re.compile(
    r"""(?P<name>"(?:[^"\\\n]|\\.)*+"(?=\s*:))
    |(?P<text>"(?:[^"\\\n]|\\.)*+"?)
    |(?P<comment>//.*|/\*(?s:.*?)(?:\*/|\Z))
    |(?P<literal>\b(?:[0-9][0-9.]*|true|false|null)\b)
    |(?P<keyword>\b(?:syntax|edition|package|import|option|message|enum|oneof|map|repeated|optional|required|reserved
        |extend|extensions|service|rpc|returns)\b(?!\s*=\s*[0-9]))""",
    re.VERBOSE,
)
"""For JSON and Protobuf alike. JSON has Protobuf's words only inside its strings."""


@dataclass(frozen=True, slots=True)
class Excerpt:
    """A part of a text, with its matches marked."""

    html: Markup
    has_start: bool
    has_end: bool


def readable(text: str) -> str:
    r"""Shows the escapes of JSON, such as \u00fc, as characters. The result is JSON with the same meaning.

    The escapes of quotes and of invisible characters stay. Text that is not JSON, such as a path, stays as it is.
    """
    return _ESCAPE.sub(_character, text) if "\\u" in text and _JSON_START.match(text) else text


def _character(escape: re.Match[str]) -> str:
    character = json.loads(f'"{escape[0]}"') if "U" not in escape[0] else ""
    return character if character and character.isprintable() and character not in '"\\' else escape[0]


def excerpt(text: str, wanted: str = "", length: int | None = None, *, first_match_within: int = 0) -> Excerpt:
    """Returns up to `length` characters of the `readable` text, in which `wanted` is marked.

    :param first_match_within: the excerpt begins shortly before the first match, if that begins later than this
    """
    # Without a search, only the beginning matters. The longest escape has 12 characters.
    text = readable(text if wanted or length is None else text[: 12 * (length + 1)])
    spans = _matches(text, wanted)
    start = 0
    if length is not None and spans and spans[0][0] > first_match_within:
        start = spans[0][0] - first_match_within // 4
    end = len(text) if length is None else min(len(text), start + length)
    return Excerpt(_marked(text, spans, start, end), start == 0, end == len(text))


def _matches(text: str, wanted: str) -> list[tuple[int, int]]:
    """Returns where a search finds the text, also if JSON has escaped its quotes."""
    if not wanted:
        return []
    foldings = {character: _folded(character) for character in set(text)}
    haystack = text.translate(str.maketrans(foldings))
    spellings = (json.dumps(wanted, ensure_ascii=False)[1:-1], wanted, readable(f'"{wanted}')[1:])
    pattern = "|".join(re.escape(_folded(spelling)) for spelling in spellings)
    matches = re.finditer(f"(?:{pattern})(?![\u0300-\u036f])", haystack)  # "u" is not the first half of "ü"
    spans = [match.span() for match in islice(matches, _MARKS_MAX)]
    if not spans or len(haystack) == len(text):
        return spans
    starts = array("I", accumulate(map(len, map(foldings.__getitem__, text)), initial=0))
    return [(bisect_right(starts, start) - 1, bisect_left(starts, end)) for start, end in spans]


def _folded(text: str) -> str:
    """Like the search's `folded`, but it joins no characters, so each place can be traced back."""
    return normalize("NFD", normalize("NFD", text).casefold())


def _marked(text: str, spans: Sequence[tuple[int, int]], start: int, end: int) -> Markup:
    parts = []
    for first, after in spans:
        first = max(first, start)
        after = min(after, end)
        if first < after:
            parts += [escape(text[start:first]), Markup("<mark>%s</mark>") % text[first:after]]
            start = after
    return Markup().join([*parts, escape(text[start:end])])


def colored_schema(text: str) -> Markup:
    """Returns a schema, or a line of one, with a class for each kind of word."""
    parts = []
    start = 0
    for token in _SCHEMA_TOKEN.finditer(text):
        parts.append(escape(text[start : token.start()]))
        parts.append(Markup('<span class="%s">%s</span>') % (token.lastgroup, token[0]))
        start = token.end()
    return Markup().join([*parts, escape(text[start:])])
