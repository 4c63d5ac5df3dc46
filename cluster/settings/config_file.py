"""Reads a configuration file from the disk. What its text means is in `node_config.py`, which touches no file."""

from __future__ import annotations

from pathlib import Path

from ...proto.errors import KafkaConfigurationError
from .config_errors import ConfigErrors
from .node_config import parse_properties


def read_properties(path: Path, errors: ConfigErrors | None = None) -> dict[str, str]:
    """Reads a file with `parse_properties`.

    :raises KafkaConfigurationError: it cannot be read, or is not valid
    """
    return parse_properties(read_text(path), errors)


def read_text(path: Path) -> str:
    """Reads UTF-8, or else Latin-1, which Java assumes.

    :raises KafkaConfigurationError: the file cannot be read
    """
    try:
        data = path.read_bytes()
    except (OSError, ValueError) as error:
        raise KafkaConfigurationError(f"cannot read the file: {error}") from error
    if b"\0" in data:
        raise KafkaConfigurationError(f"cannot read the file: {path} is not text")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError:
        return data.decode("latin-1")
