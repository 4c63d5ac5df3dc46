"""The interface that the workload needs from a client library: a producer and a consumer, used by one thread.

klamm_client.py, confluent_client.py and kafka_python_client.py implement it.
"""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

from campaigns.history.history import Outcome

DELIVERY_TIMEOUT_MS: Final = 12_000
"""Short enough that sends end as unknown while a partition is unreachable; long enough for most failovers."""
REQUEST_TIMEOUT_MS: Final = 4_000
RESPONSE_SECONDS_MAX: Final = 40.0
"""If a library has not reported the outcome of a record after this time, it is recorded as unknown."""
POLL_SECONDS: Final = 0.1
SESSION_TIMEOUT_MS: Final = 6_000
HEARTBEAT_INTERVAL_MS: Final = 500
COMMIT_SECONDS: Final = 8.0

type PartitionKey = tuple[str, int]
"""Topic and partition."""


@dataclass(frozen=True, slots=True)
class SendResult:
    """What became of one record."""

    outcome: Outcome
    offset: int | None
    ended_ns: int
    error: str | None = None
    fatal: bool = False  # the producer sends nothing more


class Sending:
    """The records of one send, and their results so far. The library's threads fill in the results."""

    def __init__(self, records: int, *, silence_is_fatal: bool = False) -> None:
        """With `silence_is_fatal`, a record without a result means that the producer has stopped working."""
        self.began = time.monotonic()
        self.fatal = False  # a result has said that the producer has failed for good
        self._records = records
        self._silence_is_fatal = silence_is_fatal
        self._responses: dict[int, SendResult] = {}

    def respond(self, index: int, result: SendResult) -> None:
        """Sets the result of the record with this index. Only the first result counts."""
        self._responses.setdefault(index, result)
        self.fatal = self.fatal or result.fatal

    @property
    def done(self) -> bool:
        """True once every record has a result."""
        return len(self._responses) == self._records

    def results(self) -> list[SendResult]:
        """Returns the results in the order of the records. A missing result is returned as unknown."""
        unknown = SendResult(
            "unknown", None, time.monotonic_ns(), "the library reported no result", fatal=self._silence_is_fatal
        )
        return [self._responses.get(index, unknown) for index in range(self._records)]


@dataclass(frozen=True, slots=True)
class PolledRecord:
    """One record that the consumer returned."""

    topic_partition: PartitionKey
    offset: int
    value: bytes


@dataclass(frozen=True, slots=True)
class Ownership:
    """A change of the consumer's assignment during a poll."""

    revoked: tuple[PartitionKey, ...]
    assigned: tuple[PartitionKey, ...]
    polled_before: int


@dataclass(slots=True)
class PollResult:
    """The result of one poll."""

    records: list[PolledRecord] = field(default_factory=list)
    ownerships: list[Ownership] = field(default_factory=list)
    outcome: Outcome = "ok"
    error: str | None = None
    fatal: bool = False  # the consumer returns nothing more


class ClientError(Exception):
    """The library refused or failed to do it; `outcome` says what that means."""

    def __init__(self, outcome: Outcome, message: str, *, fatal: bool = False) -> None:
        super().__init__(message)
        self.outcome: Outcome = outcome
        self.fatal = fatal


@dataclass(frozen=True, slots=True)
class ClientSettings:
    """Where the cluster is, how to log in there, and what may differ from client to client."""

    connection: Mapping[str, Any]  # by the names of the library
    group: str
    client_id: str
    compression: str | None = None
    batch_bytes: int = 16_384  # small: several batches of a partition are under way at once


class Client(Protocol):
    """One library's producer and consumer. Its methods raise only `ClientError`."""

    keeps_subscription: bool
    """True if subscribing to the same topics again keeps the assignment, and calls no listener."""

    def send(self, records: Sequence[tuple[PartitionKey, bytes]]) -> Sending:
        """Hands the records to the producer in this order, and does not wait for their results."""

    def poll(self) -> PollResult:
        """Returns the records that are available within `POLL_SECONDS`."""

    def assign(self, positions: Mapping[PartitionKey, int]) -> None:
        """Assigns these partitions, and seeks to these offsets."""

    def subscribe(self, topics: Sequence[str]) -> None:
        """Subscribes to these topics as a member of the group."""

    def commit(self, positions: Mapping[PartitionKey, int]) -> None:
        """Commits these offsets. After an error, they may or may not be committed."""

    def committed(self, topic_partitions: Sequence[PartitionKey]) -> dict[PartitionKey, int | None]:
        """Returns the group's committed offsets."""

    def close(self) -> None:
        """Closes the producer and the consumer."""
