"""The arguments of `kafka-server-start`, which compose files with a command of their own call."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ...cluster.settings.config_file import read_text
from ...proto.errors import KafkaConfigurationError

_DEFAULT_FILES: Final = re.compile(r"(/etc/kafka|(.*/)?config)/(kraft/)?(server|kafka)\.properties")
"""Kafka's images ship these files, or generate them from the variables."""
_USAGE: Final = "use kafka-server-start FILE [--override NAME=VALUE]..."


def read_arguments(arguments: Sequence[str]) -> tuple[str, dict[str, str]]:
    """Reads the arguments of `kafka-server-start`. Returns the text of the file, and a variable for each override.

    :raises KafkaConfigurationError: they have another form, or the file cannot be read
    """
    if not arguments:
        raise KafkaConfigurationError(_USAGE)
    path, variables = Path(arguments[0]), {}
    for argument in filter(None, (each.removeprefix("--override").removeprefix("=") for each in arguments[1:])):
        name, equals, value = argument.partition("=")
        if not equals:
            raise KafkaConfigurationError(_USAGE)
        words = name.replace("_", "__").replace("-", "___").replace(".", "_")
        variables[f"KAFKA_{words.upper()}"] = value.replace("\\", "\\\\")
    is_left_out = _DEFAULT_FILES.fullmatch(arguments[0]) and not path.exists()
    return "" if is_left_out else read_text(path), variables
