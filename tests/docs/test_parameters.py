"""Each public function, method and constructor of the SDK, the tables and the test kit documents its parameters.

A parameter is documented by a `:param` line. A docstring can also refer to another function that has that line, with
the word "like" or "as" before its name: "Returns the committed offset, like `Consumer.committed`."

Dataclasses and named tuples have no constructor of their own. The reference shows a table of their fields instead.
"""

import inspect
import pkgutil
import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from docs.reference_examples import REFERENCE, methods

type Function = Callable[..., Any]

PARAMETER = re.compile(r"^:param (\w+): +\S", re.MULTILINE)
CROSS_REFERENCE = re.compile(r"\b(?:like|as)\s+`([\w.]+)`")
LEFT_OUT: dict[str, list[str]] = REFERENCE["documented"]()
"""Each public class or function, with its members that are not for users."""


def functions_of(path: str) -> Iterator[tuple[str, Function]]:
    """Yields the function at this path, or the constructor and the methods of the class, each with its name."""
    subject = pkgutil.resolve_name(path)
    if not inspect.isclass(subject):
        yield path, subject
        return
    members = dict(methods(subject))
    if is_written_by_hand(subject.__init__):
        members["__init__"] = subject.__init__
    for name, function in members.items():
        if name not in LEFT_OUT[path]:
            yield f"{path}.{name}", function


def is_written_by_hand(constructor: Any) -> bool:
    if not inspect.isfunction(constructor):
        return False
    return constructor.__module__.startswith("klamm.") and constructor.__code__.co_filename.endswith(".py")


def referenced_function(name: str) -> Function | None:
    """Returns the public function that a docstring calls `scan`, `Consumer.poll` or `klamm.client.Consumer.poll`."""
    owner, _, member = name.rpartition(".")
    for path in LEFT_OUT:
        if not f".{path}".endswith(f".{owner or member}"):
            continue
        subject = pkgutil.resolve_name(path)
        function = getattr(subject, member, None) if owner else subject
        if callable(function):
            return function.__init__ if inspect.isclass(function) else function  # type: ignore[no-any-return]
    return None


def described_by(function: Function) -> list[str]:
    return PARAMETER.findall(inspect.cleandoc(function.__doc__ or ""))


def mistakes_of(function: Function) -> list[str]:
    parameters = [name for name in inspect.signature(function).parameters if name not in ("self", "cls")]
    described = described_by(function)
    referenced = map(referenced_function, CROSS_REFERENCE.findall(function.__doc__ or ""))
    described_elsewhere = [name for other in referenced if other is not None for name in described_by(other)]
    return [
        *(f"{name} is not documented" for name in parameters if name not in described + described_elsewhere),
        *(f"{name} is not a parameter" for name in described if name not in parameters),
    ]


@pytest.mark.parametrize("path", LEFT_OUT)
def test_a_public_function_documents_exactly_its_parameters(path: str) -> None:
    if path.startswith("klamm.testing.container."):
        pytest.importorskip("testcontainers")
    mistakes = [f"{name}: {mistake}" for name, function in functions_of(path) for mistake in mistakes_of(function)]
    assert mistakes == []


def test_a_missing_an_empty_and_a_stale_description_are_noticed() -> None:
    def send(topic: str, key: bytes, *values: bytes) -> None:
        """Sends records.

        :param topic: the name of the topic
        :param key:
        :param value: the old name of `values`
        """

    assert mistakes_of(send) == ["key is not documented", "values is not documented", "value is not a parameter"]


def test_a_reference_covers_only_what_the_other_function_documents() -> None:
    def position(partition: int, timeout_ms: float, retries: int) -> None:
        """Returns an offset, like `Consumer.position`."""

    def misspelled(partition: int) -> None:
        """Returns an offset, like `Consumer.positon`."""

    assert mistakes_of(position) == ["retries is not documented"]
    assert mistakes_of(misspelled) == ["partition is not documented"]
