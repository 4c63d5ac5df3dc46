"""A schema of records, and the result of decoding one."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Schema:
    """`text` is JSON for Avro, and descriptors in Base64 for Protobuf (`worker.py`)."""

    name: str  # for people, such as "schema 12"
    type: str  # "AVRO", "PROTOBUF" or "JSON", as a schema registry calls them
    text: str = ""
    references: tuple[tuple[str, str], ...] = ()  # names and texts of other schemas, each after those that it needs
    message: str = ""  # Protobuf: the full name of the message; empty: the record names it


@dataclass(frozen=True, slots=True)
class Decoded:
    """JSON text, or why there is none. The reason has nothing of the record."""

    text: str = ""
    problem: str = ""
