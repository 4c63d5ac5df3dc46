"""The examples on the generated pages of the reference, as `help()` and `--help` show them."""

import functools
import importlib
import pkgutil
import runpy
from collections.abc import Iterator
from typing import Any

from harness.repository import ROOT

REFERENCE = runpy.run_path(str(ROOT / "docs" / "write_reference.py"))
REFERENCE |= vars(importlib.import_module("api_markdown"))  # the script has put its folder on the path
methods = REFERENCE["methods"]


@functools.cache
def examples() -> dict[str, list[str]]:
    """The examples of each page, by its path in docs/."""
    found = {
        f"commands/{each.info_name}": [REFERENCE["example_of_command"](each)] for each in REFERENCE["top_commands"]()
    }
    for page in REFERENCE["API_PAGES"]:
        found[page.path] = [REFERENCE["example_in"](docstring) for docstring in _docstrings(page)]
        if page.module:
            found[page.path].append(REFERENCE["example_in"](importlib.import_module(page.module).__doc__))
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
