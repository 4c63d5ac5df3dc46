"""Reads expectations.toml, and compares the results of a class with it."""

import tomllib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

LIST: Final = Path(__file__).with_name("expectations.toml")


@dataclass(frozen=True)
class Expectations:
    """What the list says. Classes are named with their packages in `passing`, and without them in `failing`."""

    passing: Mapping[str, int]
    failing: Mapping[str, Collection[str]]

    @classmethod
    def load(cls) -> Self:
        content = tomllib.loads(LIST.read_text(encoding="utf-8"))
        failing: dict[str, list[str]] = {}
        for group in content["failing"]:
            for class_name, tests in group["tests"].items():
                failing.setdefault(class_name, []).extend(tests)
        return cls(content["passing"], failing)

    def full_name(self, name: str) -> str:
        """Adds the package to the name of a listed class. Other names are returned as they are."""
        return next((listed for listed in self.passing if listed.endswith(f".{name}")), name)

    def surprises(self, name: str, passed: Collection[str], failed: Mapping[str, str]) -> list[str]:
        """Returns a sentence for each result of a class that the list does not expect. `failed` has stack traces."""
        listed = self.failing.get(name.rpartition(".")[2], ())
        surprises = [f"{test} failed: {trace.splitlines()[0]}" for test, trace in failed.items() if test not in listed]
        for test in listed:
            if test in passed:
                surprises.append(f"{test} passed; remove it from {LIST.name}")
            elif test not in failed:
                surprises.append(f"{test} did not run; remove it from {LIST.name}")
        if len(passed) != self.passing.get(name):
            surprises.append(f"{len(passed)} tests passed, but {LIST.name} expects {self.passing.get(name, 0)}")
        return surprises
