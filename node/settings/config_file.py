"""Reads a configuration file from the disk. What its text means is in `node_config.py`, which touches no file."""

from pathlib import Path

from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from .config_errors import ConfigErrors
from .node_config import parse_properties


def read_properties(path: Path, errors: ConfigErrors | None = None) -> dict[str, str]:
    """Reads a file with `parse_properties`.

    :raises KafkaConfigurationError: it cannot be read, or is not valid
    """
    return parse_properties(read_config(path), errors)


def read_config(path: Path) -> str:
    """Returns the text of a file that configures a node.

    :raises KafkaConfigurationError: the file cannot be read, or is not text in UTF-8
    """
    try:
        text = read_text(path, KafkaConfigurationError)
    except (OSError, ValueError) as error:
        raise KafkaConfigurationError(f"cannot read the file: {error}") from error
    if "\0" in text:
        raise KafkaConfigurationError(f"cannot read the file: {path} is not text")
    return text
