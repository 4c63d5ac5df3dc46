"""A mutant: a known mistake in the protocol, planted in the running code and never in the repository.

Most mutants rewrite some words in the source of one function, and replace the function for the time of a run. Words
that do not occur exactly once are an error. So a mutant whose function has changed fails at once, instead of changing
nothing.
"""

import ast
import inspect
import sys
import textwrap
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from types import FunctionType, ModuleType
from typing import Any, Final, Protocol
from unittest.mock import patch

from klamm.compiled import is_compiled
from simulator.oracles.breach import Rule

LIVENESS: Final = 0
type Swap = tuple[str, str]
"""Words in the source, and their replacement."""


class Change(Protocol):
    """One replacement that lasts while a mutant is planted."""

    @property
    def owner(self) -> Any:
        """The module or class that is changed."""

    @property
    def name(self) -> str:
        """The name of the changed attribute."""

    def made(self) -> Any:
        """The replacement."""


@dataclass(frozen=True)
class Rewrite:
    """A function or method with some words of its source replaced."""

    owner: Any
    name: str
    swaps: tuple[Swap, ...]

    def made(self) -> Any:
        """The function compiled from the changed source; it uses the globals of the original.

        :raises ValueError: the words do not occur exactly once, or another module has imported the function by name.
        """
        function = _function_of(inspect.getattr_static(self.owner, self.name))
        if isinstance(self.owner, ModuleType):
            _check_who_else_has(function, self.owner)
        source = textwrap.dedent(inspect.getsource(function))
        for before, after in self.swaps:
            if source.count(before) != 1:
                raise ValueError(f"{self}: {before!r} is there {source.count(before)} times, and not once")
            source = source.replace(before, after)
        if "super()" in source:
            raise ValueError(f"{self}: a function that calls super() cannot be recompiled outside of its class")
        return _compiled(source, function, self.owner, self.name)

    def __str__(self) -> str:
        return f"{self.owner.__name__}.{self.name}"


@dataclass(frozen=True)
class Replace:
    """A value, or a whole function, in place of another."""

    owner: Any
    name: str
    value: Any

    def made(self) -> Any:
        return self.value

    def __str__(self) -> str:
        return f"{self.owner.__name__}.{self.name}"


@dataclass(frozen=True)
class Mutant:
    """See the module's docstring. The bug is active inside `planted`."""

    name: str
    does: str  # one sentence
    breaks: str  # the KIP or the words of the rule
    rules: tuple[Rule, ...]  # one of these should find it
    changes: tuple[Change, ...]
    prefer: tuple[str, ...] = ()  # fault profiles (`schedule.py`) that it needs to show up often; none: all
    world: str = "cluster"  # where it is hunted; `worlds/table.py` names the others
    damage: tuple[str, ...] = ()  # the kinds of damage (`damage/scripts.py`) that it needs; every run then has some
    round_trip_ms: int = 0  # between nodes, if it needs slow links (`with_slow_links`)
    syncs: bool | None = None  # whether all topics must sync their records, or none; otherwise each seed decides

    @contextmanager
    def planted(self) -> Iterator[None]:
        """Inside this context the code has the bug; afterwards it is as before."""
        assert not is_compiled(), "compiled code would not notice the change"
        with ExitStack() as patches:
            for change in self.changes:
                patches.enter_context(patch.object(change.owner, change.name, change.made()))
            yield


def rewrite(owner: Any, name: str, *swaps: Swap) -> Rewrite:
    """A change of the function `name` in a class or module: each pair's first text is replaced by the second."""
    return Rewrite(owner, name, swaps)


def _function_of(found: Any) -> FunctionType:
    if isinstance(found, property):
        found = found.fget
    elif isinstance(found, (staticmethod, classmethod)):
        found = found.__func__
    if not isinstance(found, FunctionType):
        raise ValueError(f"{found!r} is no function")
    return found


def _check_who_else_has(function: FunctionType, owner: ModuleType) -> None:
    """A module that has imported the function by name would keep using the original, so the mutant must name that
    module. The defining module may keep the original if only other modules call it."""
    for name, module in list(sys.modules.items()):
        if module in (None, owner) or not name.startswith("klamm.") or name == function.__module__:
            continue
        if vars(module).get(function.__name__) is function:
            raise ValueError(f"{name} has imported {function.__name__}, and would not see the mutant's")


def _compiled(source: str, function: FunctionType, owner: Any, name: str) -> Any:
    """Compiles the function with its decorators. A method is compiled in a class of the same name, which matters for
    names with two leading underscores."""
    in_class = not isinstance(owner, ModuleType)
    if in_class:
        source = f"class {owner.__name__}:\n" + textwrap.indent(source, "    ")
    code = compile(ast.parse(source), f"<mutant of {function.__qualname__}>", "exec")
    names: dict[str, Any] = {}
    exec(code, function.__globals__, names)
    return vars(names[owner.__name__])[name] if in_class else names[function.__name__]
