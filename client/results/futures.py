"""Counts the futures of a batch that the program still holds. Pure."""

from __future__ import annotations

import sys


class Futures:
    """The futures of a batch that can still show the program a failure. Each of them refers to `token`.

    Their number is that of the references. A finalizer or a weak reference for each future would slow down `send`, and
    Python ignores Ctrl-C in finalizers.
    """

    __slots__ = ("token",)

    def __init__(self) -> None:
        self.token = object()

    def count(self) -> int:
        """Returns how many futures refer to the token."""
        return self._references() - Futures()._references()

    def _references(self) -> int:
        return sys.getrefcount(self.token)
