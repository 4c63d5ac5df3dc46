"""The metrics and the health check of a sink, served by the same listener as those of nodes."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ...client.network.loop_thread import loop_thread
from ...node.monitoring.http_listener import HttpListener, HttpListenerError
from ...node.monitoring.metrics import Family, Sample, counter, gauge, label
from ...node.settings.node_config import parse_address
from ...proto.errors import KafkaConfigurationError
from . import SinkError


@dataclass
class Progress:
    """What one sink has done since it started."""

    topic: str
    table: str
    records: int = 0
    """The records that it has committed, including the bad ones."""
    bad_records: int = 0
    lost_values: int = 0
    """Values that have become null: Debezium's placeholders whose value was gone, and times outside of a day."""
    commits: int = 0
    refused_commits: int = 0
    failures: int = 0
    lag: int = 0
    partitions: int = 0
    """How many partitions it reads. A sink that stands by has none."""
    problem: str | None = None

    def metrics(self) -> Iterator[Family]:
        labels = f"{label('topic', self.topic)},{label('table', self.table)}"
        for family, name, documentation, value in (
            (counter, "records_total", "Records that were committed.", self.records),
            (counter, "bad_records_total", "Those of them with an error.", self.bad_records),
            (counter, "lost_values_total", "Values of a database that became null.", self.lost_values),
            (counter, "commits_total", "Commits to the table.", self.commits),
            (counter, "refused_commits_total", "Commits whose records another sink had.", self.refused_commits),
            (counter, "failures_total", "Failed attempts to read, commit or keep up the table.", self.failures),
            (gauge, "lag", "Offsets of its partitions that the table lacked after the last commit.", self.lag),
            (gauge, "partitions", "Partitions that it reads, which is 0 while it stands by.", self.partitions),
            (gauge, "ready", "0 while it retries after a failure.", int(self.problem is None)),
        ):
            yield family(f"klamm_sink_{name}", documentation, Sample(value, labels))

    def not_ready(self) -> str | None:
        return self.problem

    @contextmanager
    def served_at(self, where: int | str) -> Iterator[None]:
        """Serves the metrics at `where`, which is HOST:PORT, or a port of the loopback interface."""
        listener = HttpListener(self)
        try:
            wanted = parse_address(f"127.0.0.1:{where}" if str(where).isdecimal() else str(where))
            address = loop_thread().run(listener.start(wanted))
        except ValueError as error:
            raise KafkaConfigurationError(f"metrics: {error}") from None
        except HttpListenerError as error:
            raise SinkError(f"cannot serve metrics at {wanted}: {error.__cause__}") from None
        logging.getLogger(__name__).info("Metrics are at http://%s/metrics", address)
        try:
            yield
        finally:
            loop_thread().run(listener.stop())
