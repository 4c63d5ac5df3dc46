"""Refuses the changes that would make a registry larger than its setting `max.stored.bytes`. Pure."""

from __future__ import annotations

from .errors import Code, RegistryError
from .records import Item, decode_value
from .state import State


def check_capacity(state: State, item: Item, value: bytes, bytes_max: int) -> None:
    """Takes the item and the value of a new record. :raises RegistryError: it would exceed the limit"""
    if not item.name:
        return  # there is only one global mode and one set of global settings, and an operator may need them now
    growth = state.growth(item, decode_value(item, value, 0)[0])
    if growth > 0 and state.stored_bytes + growth > bytes_max:
        raise RegistryError(
            Code.NOT_PERMITTED,
            f"The registry is full: it holds {state.stored_bytes} bytes, this needs {growth} more, and its setting "
            f"max.stored.bytes is {bytes_max}. Delete unused subjects or versions permanently, or raise the setting.",
        )
