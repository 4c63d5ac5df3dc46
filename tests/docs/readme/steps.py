"""Where each command of the README is run, and what it must print. A new command needs a line here."""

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
    Step("source .venv/bin/activate"),
    Step("klamm topics create letters --partitions 3", "Created topic letters with 3 partitions"),
    Step('echo "hello" | klamm produce letters'),
    Step("python hello.py", " 9 b'greeter' b'hello 9'"),
    Step("klamm broker kill 1"),
    Step("klamm consume letters --from-beginning --max-messages 1", "hello"),
    Step("python hello.py", "(?s) 0 b'greeter' b'hello 0'.* 19 b'greeter' b'hello 9'"),
    Step("klamm up", "Started broker-1"),
)
END: Final = (
    Step("make cluster-down", "The cluster has stopped"),
    Step("make cluster-clean", typed="y\n"),
)
DEMO: Final = Step("make demo-failover", r"([\d,]+) records acked, \1 stored, 18 replicas")
INSTALL: Final = Step("pip install /path/to/klamm pytest confluent-kafka", "Successfully installed")

IN_TESTS: Final = (*START, *END, DEMO, INSTALL)
IN_CI: Final = {"make test"}
"""This command runs tests itself. `.ci/run` runs it, in a new clone without an environment."""

# What a new user tries next is not in the README. It runs here too, because only this environment lacks the packages
# for development.
NEXT: Final = (
    _HEALTHY_AGAIN,
    Step("make cluster-status", "The cluster is healthy"),
    Step("make help", "cluster-clean"),
    Step("klamm topics --create --topic notes --partitions 3", "Created topic notes with 3 partitions"),
    Step("klamm --install-completion", "completion installed"),
    *_and_back("klamm broker kill 2", "klamm broker start 2"),
    *_and_back("klamm broker pause 2", "klamm broker resume 2"),
    *_and_back("klamm broker cut-off 2", "klamm broker reconnect 2"),
    Step("klamm verify", "all are intact and identical"),
    Step("klamm controller", "kill", exit_code=2),
    Step("klamm down", "The cluster has stopped"),
    Step("klamm up", _RUNNING),
    Step("klamm consume letters --from-beginning --max-messages 1", "hello"),
)
CONSOLE: Final = Step("klamm console", r"The console is at (\S+)")
OTHER_CLUSTERS: Final = (
    Step("klamm status --folder .klamm", "no cluster", exit_code=1),
    Step("klamm up --combined", _RUNNING),
    Step("klamm down"),
    Step("klamm clean", typed="y\n"),
    Step("klamm up --secure", "Clients need TLS and a login"),
    Step("klamm status", "The cluster is healthy"),
    Step("klamm down"),
    Step("klamm clean", typed="y\n"),
)
