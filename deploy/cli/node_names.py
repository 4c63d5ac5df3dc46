"""Reads the names that users type for nodes: `2` and `broker-2` are the same broker."""

from __future__ import annotations

import re
from typing import Final

import typer

_NAME: Final = re.compile(r"(?:([a-z]+)-)?(\d{1,9})")
_COMBINED: Final = "node"


def parse_node(text: str, role: str, hint: str = "N") -> int:
    """Returns the number of a node. `role` is "broker" or "controller"; "node-2" is the process of both.

    :raises typer.BadParameter: the text names no node, or one with another role
    """
    found = _NAME.fullmatch(text.strip().lower())
    if found is None or found[1] not in (None, role, _COMBINED):
        raise typer.BadParameter(f"{text!r} must be a {role}, such as 2 or {role}-2", param_hint=hint)
    return int(found[2])


def parse_brokers(text: str, hint: str) -> list[int]:
    """Reads "1,2,3" or "broker-1,broker-2". :raises typer.BadParameter: it has another form, or names a broker twice"""
    brokers = [parse_node(part, "broker", hint) for part in text.split(",")]
    if len(set(brokers)) < len(brokers):
        raise typer.BadParameter(f"{text!r} names a broker twice", param_hint=hint)
    return brokers
