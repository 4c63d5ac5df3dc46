"""`python -m klamm.registry [FILE]`: the program behind `klamm registry`.

It starts, logs and ends as a node does (node/process/node_main.py). When it takes writes, it prints
`READY node=registry-1 pid=... url=http://host:port ...`. `settings.py` describes the file.
"""

import argparse
import sys
from functools import partial
from pathlib import Path

from ..base.install_advice import install_advice
from ..node.process.log_format import print_error
from ..node.process.node_main import FAILED, NEEDS_A_HUMAN, run_process, serve
from ..node.process.open_files import raise_open_files_limit
from ..proto.errors import KafkaConfigurationError, KafkaError
from .settings import RegistrySettings


def main() -> int:
    """Runs the registry; returns the exit code."""
    parser = argparse.ArgumentParser(prog="klamm registry", description="Run Klamm's schema registry.")
    parser.add_argument("file", nargs="?", type=Path, metavar="FILE", help="the properties file")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="replaces a line of the file")
    parser.add_argument("--log-level", default="INFO", choices=("DEBUG", "INFO", "WARNING", "ERROR"))
    parser.add_argument("--testing", type=Path, metavar="SOCKET", help="only for test clusters: take faults from there")
    given = parser.parse_args()
    given.config = given.file or "settings"  # what messages call them
    overrides = {key: value for key, _, value in (setting.partition("=") for setting in given.set)}
    load = partial(RegistrySettings.load, given.file, overrides)
    return run_process("registry", given, lambda _: load(), partial(run, testing=given.testing))


async def run(settings: RegistrySettings, testing: Path | None = None) -> int:
    """Serves until it is told to stop; returns the exit code."""
    try:
        from .server import RegistryServer
    except ModuleNotFoundError as error:
        print_error(f"registry: needs the package {error.name}: {install_advice('klamm[registry]')}")
        return NEEDS_A_HUMAN
    raise_open_files_limit()
    try:
        server = RegistryServer(settings, testing)
    except KafkaConfigurationError as error:  # a certificate
        print_error(f"registry: {error}")
        return NEEDS_A_HUMAN
    return await serve(
        "registry",
        settings,
        server,
        _exit_code_of,
        failure_event="registry_failed",
        show_failed_tasks=server.show_failed_tasks,
    )


def _exit_code_of(error: Exception) -> int | None:
    if isinstance(error, KafkaConfigurationError):
        return NEEDS_A_HUMAN
    return FAILED if isinstance(error, (KafkaError, OSError)) else None


if __name__ == "__main__":
    sys.exit(main())
