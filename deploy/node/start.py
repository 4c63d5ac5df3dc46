"""The program behind `klamm node start`: runs a broker, a controller or both, as process.roles in the file says.

It imports only the roles that it runs. node/process/node_main.py describes the process.
"""

import argparse
import sys
from importlib import import_module
from pathlib import Path

from ...node.process.log_format import print_error
from ...node.process.node_main import NEEDS_A_HUMAN
from ...node.settings.config_file import read_properties
from ...node.settings.node_config import program_of
from ...proto.errors import KafkaConfigurationError


def main() -> int:
    """Runs the node, which reads the same arguments; returns the exit code."""
    parser = argparse.ArgumentParser(prog="klamm node start")
    parser.add_argument("--config", required=True, type=Path)
    config = parser.parse_known_args()[0].config
    try:
        program = program_of(read_properties(config).get("process.roles", ""))
    except KafkaConfigurationError as error:
        print_error(f"{config}: {error}")
        return NEEDS_A_HUMAN
    code: int = import_module(f"{program}.__main__").main()
    return code


if __name__ == "__main__":
    sys.exit(main())
