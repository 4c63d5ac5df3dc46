"""Escapes the characters with which other people's text could control a terminal, or forge a line."""

from collections.abc import Iterable
from typing import Any, Final, TextIO

_ORDINARY: Final = "\N{NO-BREAK SPACE}\N{NARROW NO-BREAK SPACE}\N{IDEOGRAPHIC SPACE}\N{ZWNJ}\N{ZWJ}"
"""Python calls these unprintable, but French, Japanese, Persian and emoji need them, and they control nothing."""


def printable(text: str, *, keep: str = "") -> str:
    """Returns the text with Python's escape for each character that is not printable, except those in `keep`."""
    if text.isprintable():
        return text
    keep += _ORDINARY
    return "".join(
        character if character.isprintable() or character in keep else ascii(character)[1:-1] for character in text
    )


class Lines(str):
    """A message whose line breaks are the program's own. In any other, a line break is part of somebody's name."""

    __slots__ = ()


def listed(heading: str, items: Iterable[str]) -> Lines:
    """Returns the heading, and below it one indented line for each item."""
    return Lines("\n  ".join(map(printable, (heading, *items))))


def with_own_lines(message: str) -> str:
    """Escapes the line breaks of a message, unless it is `Lines`."""
    return message if isinstance(message, Lines) else printable(message, keep="\t")


def error_lines(error: BaseException) -> Lines:
    """Returns the text of an error. It has several lines only if the error was raised with `Lines`."""
    return Lines(with_own_lines(next((text for text in error.args if isinstance(text, Lines)), str(error))))


class EscapingStream:
    """Escapes all text that is written to it, except line breaks and tabs."""

    def __init__(self, target: TextIO) -> None:
        self.target = target

    def write(self, text: str) -> int:
        if not isinstance(text, str):  # click writes b"" to find out whether a stream is binary
            raise TypeError(f"write() takes text, not {type(text).__name__}")
        self.target.write("\n".join(printable(line, keep="\t") for line in text.split("\n")))
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        self.write("".join(lines))

    def __getattr__(self, name: str) -> Any:
        return getattr(self.target, name)


def for_styles(stream: TextIO) -> TextIO:
    """Returns the stream without its escaping, for colors and progress bars. Escape other people's text first."""
    return stream.target if isinstance(stream, EscapingStream) else stream
