"""Where each command of the README is run, and what it must print. A new command needs a line here."""

from __future__ import annotations

from typing import Final, NamedTuple


class Step(NamedTuple):
    """A command as the README writes it."""

    command: str
    prints: str = ""
    """A regular expression that is found in its output."""
    typed: str = ""
    """Its standard input."""
    exit_code: int = 0


def _and_back(fault: str, repair: str) -> tuple[Step, ...]:
    return Step(fault), Step("klamm status", "not healthy", exit_code=1), Step(repair), _HEALTHY_AGAIN


_RUNNING: Final = "The cluster is running"
_HEALTHY_AGAIN: Final = Step("klamm status --wait", "The cluster is healthy")

START: Final = (
    Step("make cluster-up", _RUNNING),
    Step("make cluster-status", "The cluster is healthy"),
    Step("make help", "cluster-clean"),
    Step("source .venv/bin/activate"),
    Step("pip install kafka-python", "Successfully installed"),
    Step("pip install confluent-kafka", "Successfully installed"),
)
AFTER_THE_PROGRAMS: Final = (
    Step("klamm topics create letters --partitions 3", "Created topic letters with 3 partitions"),
    Step('echo "hello" | klamm produce letters'),
    Step("klamm consume letters --from-beginning --max-messages 1", "hello"),
    Step("klamm groups list", "billing"),
    Step("klamm groups describe billing", r"orders +0 +10 +10 +0"),
    Step("klamm groups reset-offsets billing --topic orders --to-earliest --execute", "orders"),
    Step("klamm groups describe billing", r"orders +0 +0 +10 +10"),
    Step("klamm topics --create --topic notes --partitions 3", "Created topic notes with 3 partitions"),
    Step("klamm --install-completion", "completion installed"),
    *_and_back("klamm broker kill 2", "klamm broker start 2"),
    *_and_back("klamm broker pause 2", "klamm broker resume 2"),
    *_and_back("klamm broker cut-off 2", "klamm broker reconnect 2"),
    Step("klamm verify", "all are whole and alike"),
    Step("klamm controller", "kill", exit_code=2),
)
CONSOLE: Final = Step("klamm console", r"The console is at (\S+)")
END: Final = (
    Step("klamm down", "The cluster has stopped"),
    Step("klamm up", _RUNNING),
    Step("klamm consume letters --from-beginning --max-messages 1", "hello"),
    Step("make cluster-down", "The cluster has stopped"),
    Step("make cluster-clean", typed="y\n"),
    Step("klamm status", "no cluster", exit_code=1),
)
OTHER_CLUSTERS: Final = (
    Step("klamm up --combined", _RUNNING),
    Step("klamm down"),
    Step("klamm clean", typed="y\n"),
    Step("klamm up --secure", "Clients need TLS and a login"),
    Step("klamm status", "The cluster is healthy"),
    Step("klamm down"),
    Step("klamm clean", typed="y\n"),
)
DEMO: Final = Step("make demo-failover", r"([\d,]+) records acked, \1 stored, 18 replicas")
INSTALL: Final = Step("pip install /path/to/klamm", "Successfully installed")
COMPILED_INSTALL: Final = Step("KLAMM_COMPILE=1 pip install /path/to/klamm", "Successfully installed")
COMPILED_VERSION: Final = Step("klamm --version", r"\(compiled\)")

IN_TESTS: Final = (
    *START,
    *AFTER_THE_PROGRAMS,
    CONSOLE,
    *END,
    *OTHER_CLUSTERS,
    DEMO,
    INSTALL,
    COMPILED_INSTALL,
    COMPILED_VERSION,
)

IN_CI: Final = {
    "apt install python3-venv": "apt-get install .* python3-venv",
    "make test": "make test",
    "make test-all": "make test-all",
    "make test-versions": "make test-versions",
    "make simulate SEEDS=1000": r"make simulate SEEDS=\d+",
    "make mutants": r"make mutants NAMES=\w+",
    "make chaos MINUTES=10": r"make chaos MINUTES=[\d.]+",
    "make damage ROUNDS=300": r"make damage ROUNDS=\d+",
    "make soak MINUTES=10": r"make soak MINUTES=[\d.]+",
}
"""The commands that run tests themselves, or need root, each with its line in `.ci/run`. That script starts from a new
clone without an environment, and shortens the long campaigns.
"""
