"""The examples on the generated pages of the reference, as `help()` and `--help` show them."""

import functools
import inspect
import pkgutil
import runpy
from collections.abc import Iterator
from typing import Any

from harness.repository import ROOT

REFERENCE = runpy.run_path(str(ROOT / "docs" / "site" / "reference.py"))


def methods(owner: Any) -> Iterator[tuple[str, Any]]:
    """The public methods and properties that Klamm gives a class."""
    for name, member in inspect.getmembers_static(owner):
        function = member.fget if isinstance(member, property) else getattr(member, "__func__", member)
        if name[0] != "_" and inspect.isfunction(function) and function.__module__.startswith("klamm."):
            yield name, function


@functools.cache
def examples() -> dict[str, list[str]]:
    """The examples of each page, by its path in docs/."""
    found = {
        f"commands/{each.info_name}": [REFERENCE["example_of_command"](each)] for each in REFERENCE["top_commands"]()
    }
    for page in REFERENCE["API_PAGES"]:
        found[page.path] = [REFERENCE["example_in"](docstring) for docstring in _docstrings(page)]
        if page.module:
            found[page.path].append(REFERENCE["example_of_module"](page.module))
    return {f"reference/{path}.md": [each for each in codes if each] for path, codes in found.items()}


def _docstrings(page: Any) -> Iterator[str]:
    for path in REFERENCE["names_on"](page):
        if ".tracing." in path or ".container." in path:
            continue  # they need extras, and have no examples of their own
        thing, repeated = pkgutil.resolve_name(path), REFERENCE["repeated_methods"](path)
        yield thing.__doc__
        for name, method in methods(thing):
            if name not in repeated and f"{path}.{name}" not in REFERENCE["documented"]():
                yield method.__doc__
