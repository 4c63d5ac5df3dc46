"""The base of the small values that a broker makes for each request or batch. Pure."""

from __future__ import annotations

from typing import Any, Self


class Value:
    """Like a frozen dataclass, but a subclass writes its own `__init__`, which stores each argument under its name.

    That is for the compiled build (setup.py). mypyc compiles such a class to a C struct, while a dataclass or a named
    tuple is still made by the interpreter. Elsewhere, use those.
    """

    def as_dict(self) -> dict[str, Any]:
        """Returns the fields by their names, in the order of `__init__`."""
        names = getattr(self, "__mypyc_attrs__", None) or vars(self)
        return {name: getattr(self, name) for name in names}

    def replace(self, **changes: Any) -> Self:
        """Returns a copy in which these fields have other values."""
        return type(self)(**{**self.as_dict(), **changes})

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Value) and type(other) is type(self) and other.as_dict() == self.as_dict()

    def __hash__(self) -> int:
        return hash(tuple(self.as_dict().values()))

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={value!r}" for name, value in self.as_dict().items())
        return f"{type(self).__name__}({fields})"
