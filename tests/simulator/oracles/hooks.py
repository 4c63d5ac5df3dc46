"""Wraps methods of the code under test for one run, so that oracles see each call without changing it.

Install the hooks after everything else that the run replaces (mutants), so that they see the code that really runs.
"""

import functools
from collections.abc import Callable
from typing import Any

from klamm.compiled import is_compiled


class Hooks:
    """Installed by `after` and `around`, and removed by `close` in reverse order."""

    def __init__(self) -> None:
        self._undo: list[tuple[Any, str, Any, bool]] = []

    def around(self, owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
        """`wrapper(original, *arguments)` is called instead of the method."""
        original = getattr(owner, name)

        @functools.wraps(original)
        def wrapped(*arguments: Any, **named: Any) -> Any:
            return wrapper(original, *arguments, **named)

        self._put(owner, name, wrapped)

    def after(self, owner: Any, name: str, tell: Callable[..., None]) -> None:
        """`tell(result, *arguments)` is called once the method has returned."""

        original = getattr(owner, name)

        @functools.wraps(original)
        def wrapped(*arguments: Any, **named: Any) -> Any:
            result = original(*arguments, **named)
            tell(result, *arguments, **named)
            return result

        self._put(owner, name, wrapped)

    def _put(self, owner: Any, name: str, wrapped: Callable[..., Any]) -> None:
        assert not is_compiled(), "an oracle that misses calls reports breaches that never happened"
        self._undo.append((owner, name, vars(owner).get(name), name in vars(owner)))
        setattr(owner, name, wrapped)

    def close(self) -> None:
        """Restores the original methods."""
        while self._undo:
            owner, name, original, was_its_own = self._undo.pop()
            if was_its_own:
                setattr(owner, name, original)
            else:
                delattr(owner, name)
