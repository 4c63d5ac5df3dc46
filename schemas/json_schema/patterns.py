"""The regular expressions of schemas. Only RE2 runs them, because its time is linear in the length of the text."""

import re
import warnings
from functools import lru_cache
from typing import Any, Final

import re2

from ..schema import InvalidSchemaError

_ESCAPE: Final = re.compile(r"\\(?:u([0-9a-fA-F]{4})|.)", re.DOTALL)
_NOT_IN_PYTHON: Final = re.compile(r"\\[pPkhHRQEzGXVe]|\\[wds]-")  # valid in Java or JavaScript
_MEMORY_BYTES: Final = 1 << 20


def check_pattern(pattern: str) -> None:
    """Lookaheads are valid, although RE2 cannot run them: pydantic writes one for each Decimal."""
    if _compile(pattern) is not None:
        return
    try:
        with warnings.catch_warnings(action="ignore"):
            re.compile(_NOT_IN_PYTHON.sub("p", pattern).replace("(?<", "(?:<"))
    except (re.error, OverflowError, RecursionError) as error:
        raise InvalidSchemaError(f"the pattern {pattern[:200]!r} is not a valid regular expression: {error}") from None


def matches(pattern: str, text: str) -> bool | None:
    """Returns whether a text matches a pattern, or None if RE2 cannot run the pattern."""
    compiled = _compile(pattern)
    return None if compiled is None else compiled.search(text.encode(errors="replace")) is not None


def surely_matches(pattern: str, text: str) -> bool | None:
    """Works like `matches`, but also returns None where libraries disagree: on `$` before a line break, and on which
    characters are digits or letters.
    """
    return matches(pattern, text) if text.isascii() and text.isprintable() else None


@lru_cache(maxsize=128)
def _compile(pattern: str) -> Any:
    options = re2.Options()
    options.max_mem = _MEMORY_BYTES
    options.never_capture = True
    options.log_errors = False
    translated = _ESCAPE.sub(lambda escape: rf"\x{{{escape[1]}}}" if escape[1] else escape[0], pattern)
    try:
        return re2.compile(translated.encode(), options)
    except re2.error:
        return None
