"""Arguments that several commands take, and their parsers. Invalid values raise `typer.BadParameter`."""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Annotated, Final

import typer

from ..base.times import parse_time_ms
from ..base.units import plain_value
from ..operations.partitions import Scope
from .completion import complete_topic

Topic = Annotated[str, typer.Argument(help="The name of the topic.", autocompletion=complete_topic)]

_NAME: Final = re.compile(r"(?:([a-z]+)-)?(\d{1,9})")
_COMBINED: Final = "node"


def parse_node(text: str, role: str, hint: str = "N") -> int:
    """Returns the number of a node. `role` is "broker" or "controller"; "node-2" is the process of both.

    :raises typer.BadParameter: the text names no node, or one with another role
    """
    match = _NAME.fullmatch(text.strip().lower())
    if match is None or match[1] not in (None, role, _COMBINED):
        raise typer.BadParameter(f"{text!r} must be a {role}, such as 2 or {role}-2", param_hint=hint)
    return int(match[2])


def parse_brokers(text: str, hint: str) -> list[int]:
    """Reads "1,2,3" or "broker-1,broker-2".

    :raises typer.BadParameter: it has another form, or names a broker twice
    """
    brokers = [parse_node(part, "broker", hint) for part in text.split(",")]
    if len(set(brokers)) < len(brokers):
        raise typer.BadParameter(f"{text!r} names a broker twice", param_hint=hint)
    return brokers


def parse_scope(texts: list[str], hint: str = "--topic") -> Scope:
    """Reads "TOPIC" and "TOPIC:0,2" texts.

    :raises typer.BadParameter: one has another form
    """
    scope: dict[str, frozenset[int]] = {}
    for text in texts:
        topic, separator, numbers = text.partition(":")
        listed = numbers.split(",") if separator else []
        if not topic or not all(number.isascii() and number.isdigit() for number in listed):
            raise typer.BadParameter(f"{text!r} must have the form TOPIC or TOPIC:0,2", param_hint=hint)
        partitions = frozenset(map(int, listed))
        known = scope.get(topic)
        scope[topic] = partitions if known is None else known | partitions if known and partitions else frozenset()
    return scope


@contextmanager
def reading_option(option: str) -> Iterator[None]:
    """Turns the ValueError of a parser into an error that names the option."""
    try:
        yield
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint=option) from None


def now_ms() -> int:
    """Returns the time that a relative time such as "-1h" is counted from."""
    return int(time.time() * 1000)


def parse_time(text: str, option: str = "--timestamp") -> int:
    """Returns a time in milliseconds since 1970.

    :raises typer.BadParameter: the text is not a time
    """
    with reading_option(option):
        return parse_time_ms(text, now_ms())


def parse_each[T](parse: Callable[[list[str]], T], texts: list[str] | None, option: str, example: str) -> T:
    """Parses an option. The parser's own error message is replaced, because it refers to pytest's configuration."""
    for text in texts or ():
        try:
            parse([text])
        except ValueError:
            raise ValueError(f'{text!r} is not valid; write something like {option} "{example}"') from None
    return parse(texts or [])


def plain_settings(settings: Iterable[tuple[str, str]], option: str) -> dict[str, str]:
    """Turns values such as 7d and 1GB into numbers.

    :raises typer.BadParameter: a unit does not fit its setting
    """
    with reading_option(option):
        return {name: plain_value(name, value) for name, value in settings}


def parse_state(text: str, states: Sequence[str]) -> str:
    """Returns Kafka's spelling of a state.

    :raises typer.BadParameter: it is none of these
    """
    return parse_choice(text, states, "--state")


def parse_choice(text: str, choices: Sequence[str], option: str) -> str:
    """Returns the choice that matches the text, ignoring case.

    :raises typer.BadParameter: there is none
    """
    for choice in choices:
        if choice.lower() == text.lower():
            return choice
    raise typer.BadParameter(f"{text!r} must be one of {', '.join(choices)}", param_hint=option)
