"""The interface that the store needs of its topic. `cluster_log.py` implements it."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol


class LogError(Exception):
    """The cluster failed the request, or did not confirm it. Another attempt may succeed."""


class LogRestoredError(LogError):
    """A restore has replaced the records, so the log must be opened and read again."""


class UnusableTopicError(Exception):
    """The topic cannot hold the registry's state, or has lost it. The message says what to do."""


class LogRecord(Protocol):
    """The part of a `ConsumerRecord` that matters here."""

    @property
    def offset(self) -> int: ...
    @property
    def timestamp(self) -> int: ...
    @property
    def key(self) -> bytes | None: ...
    @property
    def value(self) -> bytes | None: ...
    @property
    def headers(self) -> Sequence[tuple[str, bytes | None]]: ...


class LogInfo(NamedTuple):
    """What is learned about the topic when it is opened."""

    cluster_id: str
    topic_id: str
    tombstone_retention_s: float
    earlier_topic_ids: tuple[str, ...] = ()  # of the topics that this one was copied from, with their offsets
    cluster_id_floor: int = 0  # see `State`


class Log(Protocol):
    """One compacted partition. Once it is open, each method can raise `LogError` and `UnusableTopicError`."""

    async def open(self) -> LogInfo:
        """Creates the topic, or checks it."""

    async def end_offset(self) -> int:
        """Returns the offset after the last committed record."""

    async def read(self, offset: int) -> tuple[Sequence[LogRecord], int]:
        """Waits a while for committed records from `offset` on. Returns them, and the offset to read next."""

    async def append(self, key: bytes, value: bytes) -> int:
        """Writes a record AT MOST ONCE, and returns its offset. After an error, it may still be written later."""

    async def clean_up(self, keys: Sequence[bytes]) -> None:
        """Writes a tombstone with `CLEANUP_HEADERS` for each key."""

    async def close(self) -> None:
        """Disconnects."""
