"""The iterators of `read` and `async_read`. A generator would end in silence at the step after an error."""

from collections.abc import AsyncGenerator, Generator
from typing import Any, Self

from ..proto.errors import BadRecordError, IllegalStateError
from .consumer_record import ConsumerRecord
from .serialization.deserializer import RecordDeserializer


class _Records:
    def __init__(self, deserializer: RecordDeserializer | None) -> None:
        self._deserializer = deserializer
        self._waiting: list[ConsumerRecord] = []  # the next one is last
        self._failure: Exception | None = None

    def _check(self) -> None:
        if self._failure is not None:
            raise self._failure

    def _fail(self, error: BaseException) -> None:
        """Notes that the polls have ended before the range."""
        interrupted = IllegalStateError("the read was interrupted; begin a new one")
        self._failure = error if isinstance(error, Exception) else interrupted

    def _put_back(self, record: ConsumerRecord, error: BaseException) -> None:
        """Lets the next step try a record again, unless the record itself is at fault."""
        if not isinstance(error, BadRecordError):
            self._waiting.append(record)


class RangeRecords[V = Any, K = Any](_Records):
    """The records of `read`."""

    def __init__(self, polls: Generator[list[ConsumerRecord]], deserializer: RecordDeserializer | None) -> None:
        super().__init__(deserializer)
        self._polls = polls

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ConsumerRecord[V, K]:
        while not self._waiting:
            self._check()
            try:
                self._waiting = next(self._polls)[::-1]
            except StopIteration:
                raise
            except BaseException as error:
                self._fail(error)
                raise
        record = self._waiting.pop()
        if self._deserializer is None:
            return record
        try:
            return self._deserializer.deserialize(record)
        except BaseException as error:
            self._put_back(record, error)
            raise

    def close(self) -> None:
        """Ends the read, and disconnects."""
        self._waiting = []
        self._polls.close()


class AsyncRangeRecords[V = Any, K = Any](_Records):
    """The records of `async_read`."""

    def __init__(self, polls: AsyncGenerator[list[ConsumerRecord]], deserializer: RecordDeserializer | None) -> None:
        super().__init__(deserializer)
        self._polls = polls

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ConsumerRecord[V, K]:
        while not self._waiting:
            self._check()
            try:
                self._waiting = (await anext(self._polls))[::-1]
            except StopAsyncIteration:
                raise
            except BaseException as error:
                self._fail(error)
                raise
        record = self._waiting.pop()
        deserializer = self._deserializer
        if deserializer is None:
            return record
        try:
            if deserializer.is_async:
                return await deserializer.deserialize_async(record)
            return deserializer.deserialize(record)
        except BaseException as error:
            self._put_back(record, error)
            raise

    async def aclose(self) -> None:
        """Ends the read, and disconnects."""
        self._waiting = []
        await self._polls.aclose()
