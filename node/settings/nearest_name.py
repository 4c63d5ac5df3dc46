"""Suggests the right name for a misspelt setting."""

import re
from collections.abc import Collection
from difflib import get_close_matches
from typing import Final

_SIMILARITY_MIN: Final = 0.8
_NAME: Final = re.compile(r"[a-z]+(\.[\w-]+)*", re.ASCII)
"""Other keys are never shown: Java's syntax makes a key of any stray line, also of one with a password."""


def nearest_name(name: str, known: Collection[str]) -> str | None:
    """Returns a known name that this one resembles, even if it is written as a variable or has a longer last word."""
    plain = re.sub(r"[_-]", ".", name.lower())
    close = get_close_matches(plain, known, n=1, cutoff=_SIMILARITY_MIN)
    longer = (
        known_name
        for known_name in sorted(known)
        if plain.startswith(known_name) and "." not in plain[len(known_name) :]
    )
    return close[0] if close else next(longer, None)


def with_nearest_names(names: list[str], known: Collection[str]) -> str:
    """Lists keys for a message, each with the known one that it resembles."""
    shown = []
    for name in sorted(filter(_NAME.fullmatch, names)):
        meant = None if name in known else nearest_name(name, known)
        shown.append(name if meant is None else f"{name} (did you mean {meant!r}?)")
    hidden = len(names) - len(shown)
    return ", ".join((*shown, *([f"lines without the name of a setting: {hidden}"] if hidden else [])))
