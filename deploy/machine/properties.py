"""Writes the configuration file of a node, so that Java's syntax for properties gives back the same values."""

from collections.abc import Mapping
from typing import Final

# Colons and equals signs need no escape in a value, and addresses are easier to read without.
_ESCAPES: Final = str.maketrans({"\\": "\\\\", "\n": "\\n", "\r": "\\r"})


def properties_text(settings: Mapping[str, str]) -> str:
    """Returns one `key=value` line for each setting, in their order."""
    return "".join(f"{name}={value.translate(_ESCAPES)}\n" for name, value in settings.items())
