"""The form in which a search compares text. Pure."""

import re
from typing import Final
from unicodedata import normalize

from ..base.exact_json import parse_json

_ESCAPES: Final = re.compile(r'(?:\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])+')
_NESTING_MAX: Final = 3
"""A string in JSON can be JSON again, as in an envelope, and then its escapes are escaped."""


def folded(text: str) -> str:
    """Removes differences of case as Unicode does, so that "STRASSE" is "Straße". Both ways to write "ü" are equal."""
    if text.isascii():
        return text.lower()
    return normalize("NFC", normalize("NFD", text).casefold())


def unescaped(text: str) -> str:
    r"""Replaces the escapes of JSON, such as \u00fc, with their characters. The text need not be JSON."""
    return _ESCAPES.sub(lambda escapes: parse_json(f'"{escapes[0]}"'), text)


def searched_text(content: str | bytes) -> str:
    """Returns the `folded` text of a key, a value or a header, both with and without its escapes.

    Of binary data, it has the parts that are UTF-8.
    """
    spellings = [content if isinstance(content, str) else content.decode(errors="replace")]
    while len(spellings) <= _NESTING_MAX and (plain := unescaped(spellings[-1])) != spellings[-1]:
        spellings.append(plain)
    return folded("\n".join(spellings))
