"""The consumer of `klamm.tables`, which reads batches without an object for each record. It is not public."""

from collections.abc import Callable
from typing import override

from .consume.positions import BatchReader
from .consumer import Consumer
from .structs import Partition


class BatchConsumer(Consumer):
    """A consumer whose caller can choose how the fetched batches are read."""

    @property
    def api_timeout_ms(self) -> float:
        """The value of `default_api_timeout_ms`."""
        return self._config.default_api_timeout_ms

    def poll_into[Reader: BatchReader](self, new_reader: Callable[[], Reader], timeout_ms: float) -> Reader | None:
        """Polls, and returns the reader that has read the records, or None if none came.

        :param new_reader: is called for each attempt, because a reader limits how much it decompresses
        :raises KafkaError: as for `poll`
        """
        core = self._readable_core()
        records_max = self._records_max(None)

        def attempt() -> Reader | None:
            reader = new_reader()
            polled = core.fetched.take(self._caller, records_max, reader=reader)
            return reader if polled else None

        return self._read(core, attempt, timeout_ms)

    @override
    def position(self, partition: Partition, timeout_ms: float | None = None) -> int:
        """Returns the offset of the next record, without a call to the event loop if it is known."""
        known = self._of_core().of(partition).position
        return super().position(partition, timeout_ms) if known is None else known
