"""Distinguishes a typing error in a topic name from a name that differs on purpose. Pure."""

import re
from collections.abc import Iterable
from typing import Final

_WORD_LENGTH_MIN: Final = 5
"""Shorter words often differ in one letter on purpose: "events-eu" and "events-es"."""
_PLURAL_LENGTH_MIN: Final = 4
_SEPARATOR: Final = re.compile(r"[-._]")


def meant_topic(name: str, topics: Iterable[str]) -> str | None:
    """Returns the first of the topics from which the name differs by a typing error, or None."""
    return next((topic for topic in topics if abs(len(topic) - len(name)) <= 1 and _is_typo(name, topic)), None)


def _is_typo(name: str, topic: str) -> bool:
    words = _SEPARATOR.split(name.lower())
    others = _SEPARATOR.split(topic.lower())
    if len(words) != len(others):
        return False
    differing = [(word, other) for word, other in zip(words, others, strict=True) if word != other]
    if not differing:
        return name != topic  # only in case or in separators
    return len(differing) == 1 and _is_one_slip(*differing[0])


def _is_one_slip(word: str, other: str) -> bool:
    """Returns True for one letter that is missing, wrong, or swapped with the next."""
    shorter, longer = sorted((word, other), key=len)
    length_min = _PLURAL_LENGTH_MIN if longer == f"{shorter}s" else _WORD_LENGTH_MIN
    if len(longer) < length_min or not (word.isalpha() and other.isalpha()):
        return False
    same = next((at for at, letter in enumerate(shorter) if letter != longer[at]), len(shorter))
    shorter = shorter[same:]
    longer = longer[same:]
    if len(shorter) != len(longer):
        return shorter == longer[1:] and (bool(shorter) or longer == "s")  # but "topic" and "topicB" are two topics
    is_swap = shorter[:2] == longer[1::-1] and shorter[2:] == longer[2:]
    return len(shorter) > 1 and (is_swap or shorter[1:] == longer[1:])
