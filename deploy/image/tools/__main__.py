"""`python -m klamm.deploy.image.tools NAME ...`: runs one tool. Exit code 0, 1 for a failure, or 2 for wrong usage."""

import argparse
import importlib
import logging
import re
import signal
import sys
from collections.abc import Sequence
from typing import Any, Final, override

from .... import __version__
from ....proto.errors import KafkaConfigurationError, KafkaError
from . import TOOLS

_WITH_ONE_DASH: Final = re.compile(r"-[a-z][a-z.-]{2,}")  # Kafka's tools take -topic for --topic
_INTERRUPTED: Final = 128 + signal.SIGINT


class _KafkasParser(argparse.ArgumentParser):
    """Kafka's tools skip words that are no options. Health checks without a shell pass them `|| exit 1`."""

    @override
    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:
        given, rest = self.parse_known_args(args, namespace)
        if any(word.startswith("-") for word in rest):
            self.error(f"unrecognized arguments: {' '.join(rest)}")
        if rest:
            print(f"{self.prog}: these words have no effect: {' '.join(rest)}", file=sys.stderr)
        return given


def run(name: str, arguments: Sequence[str]) -> int:
    """Runs the tool with this name; returns its exit code."""
    if "--version" in arguments:  # as in Kafka, whatever else is given
        print(f"{__version__} (Klamm)")
        return 0
    module, _, function = TOOLS[name].partition(":")
    tool = getattr(importlib.import_module(f".{module}", __package__), function)
    parser = _KafkasParser(prog=name, description=tool.__doc__)
    try:
        tool(parser, [f"-{word}" if _WITH_ONE_DASH.fullmatch(word) else word for word in arguments])
    except (KafkaError, OSError) as error:
        print(f"{name}: {error}", file=sys.stderr)
        return 2 if isinstance(error, KafkaConfigurationError) else 1
    except KeyboardInterrupt:
        return _INTERRUPTED
    return 0


if __name__ == "__main__":
    logging.disable()  # each tool prints its own errors
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))  # it may be a container's process 1
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.exit(run(sys.argv[1], sys.argv[2:]))
