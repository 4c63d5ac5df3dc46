"""Waiting requests: produce requests wait for the high watermark, fetches for enough bytes, and both have deadlines.

Each request is one object with one future, and has no task or timer of its own. The owner of a partition reports
events, and each event touches only the requests that it may complete. A request that waits for several partitions has
an entry in each partition's queue. Entries of completed requests are skipped. Pure.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from itertools import islice
from typing import Final

from ...proto.errors import ErrorCode
from ...proto.identifiers import Offset

_BUCKET_MS: Final = 10
"""Deadlines are rounded up to a multiple of this, so a request may time out a little late, but never early."""
_TIDY_AT_LEAST: Final = 500


class Waiting:
    """A request with a deadline. `bucket` is managed by the `Deadlines` that holds the request."""

    __slots__ = ("bucket", "done")

    def __init__(self) -> None:
        self.bucket = -1
        self.done = False


class Deadlines[W: Waiting]:
    """Requests sorted by deadline. Adding, discarding and expiring one takes constant time, except for new buckets."""

    def __init__(self) -> None:
        self._buckets: dict[int, dict[W, None]] = {}
        self._order: list[int] = []  # heap of bucket numbers, including emptied buckets

    def __len__(self) -> int:
        return sum(len(bucket) for bucket in self._buckets.values())

    def add(self, waiting: W, deadline_ms: int) -> None:
        """Adds `waiting`, which must not be in any `Deadlines` yet."""
        number = -(-deadline_ms // _BUCKET_MS)
        bucket = self._buckets.get(number)
        if bucket is None:
            bucket = self._buckets[number] = {}
            heappush(self._order, number)
        bucket[waiting] = None
        waiting.bucket = number

    def discard(self, waiting: W) -> None:
        """Removes `waiting` if it is there."""
        bucket = self._buckets.get(waiting.bucket)
        if bucket is not None:
            bucket.pop(waiting, None)
        waiting.bucket = -1

    def expired(self, now_ms: int, count_max: int | None = None) -> list[W]:
        """Removes and returns the requests whose deadline has passed: all of them, or at most `count_max`."""
        out: list[W] = []
        while self._order and self._order[0] * _BUCKET_MS <= now_ms and len(out) != count_max:
            bucket = self._buckets[self._order[0]]
            if count_max is not None and len(out) + len(bucket) > count_max:
                some = list(islice(bucket, count_max - len(out)))
                for waiting in some:
                    del bucket[waiting]
                out += some
            else:
                out += self._buckets.pop(heappop(self._order))
        for waiting in out:
            waiting.bucket = -1
        return out

    def next_ms(self) -> int | None:
        """Returns when to call `expired` next, or None if nothing waits."""
        while self._order and not self._buckets[self._order[0]]:
            del self._buckets[heappop(self._order)]
        return self._order[0] * _BUCKET_MS if self._order else None


class WaitingProduce(Waiting):
    """A produce request that waits for replicas or a disk. It is done once each of its partitions has a result."""

    __slots__ = ("_complete", "errors", "undecided")

    def __init__(self, size: int, complete: Callable[[WaitingProduce], None]) -> None:
        """Creates the waiting request.

        `errors[n]` will be the result for the request's nth partition. It is None until that is decided.
        """
        super().__init__()
        self.errors: list[ErrorCode | None] = [None] * size
        self.undecided = size
        self._complete = complete

    def decide(self, index: int, error: ErrorCode) -> None:
        """Sets the result of one partition. The last one completes the request."""
        if self.done or self.errors[index] is not None:
            return
        self.errors[index] = error
        self.undecided -= 1
        if self.undecided == 0:
            self.done = True
            self._complete(self)

    def time_out(self) -> None:
        """Fails each undecided partition with REQUEST_TIMED_OUT.

        The batches stay in the log, but it is unknown if they will be committed (rule 16).
        """
        for index, error in enumerate(self.errors):
            if error is None:
                self.decide(index, ErrorCode.REQUEST_TIMED_OUT)


class ProduceQueue:
    """Produce requests that wait for one partition's high watermark or recovery point, lowest offset first."""

    __slots__ = ("_heap", "_number", "_tidy_at")

    def __init__(self) -> None:
        self._heap: list[tuple[Offset, int, WaitingProduce, int]] = []
        self._tidy_at = _TIDY_AT_LEAST
        self._number = 0  # makes entries with the same offset comparable

    def __len__(self) -> int:
        return len(self._heap)

    def add(self, required_offset: Offset, produce: WaitingProduce, index: int) -> None:
        """Adds a request that waits for `required_offset`, one past its last record.

        Offsets usually arrive in rising order, so the push takes constant time. A duplicate batch may have a lower one.
        """
        self._number += 1
        heappush(self._heap, (required_offset, self._number, produce, index))
        if len(self._heap) >= self._tidy_at:
            self._tidy()

    def _tidy(self) -> None:
        """Removes completed requests. Those that timed out would pile up while the high watermark does not advance."""
        self._heap = [entry for entry in self._heap if not entry[2].done]
        heapify(self._heap)
        self._tidy_at = max(_TIDY_AT_LEAST, 2 * len(self._heap))

    def advanced_to(self, offset: Offset, error: ErrorCode = ErrorCode.NONE) -> None:
        """Gives `error` as the result to all requests that wait for this offset or a lower one."""
        heap = self._heap
        while heap and heap[0][0] <= offset:
            _, _, produce, index = heappop(heap)
            produce.decide(index, error)

    def decide_all(self, error: ErrorCode) -> None:
        """Gives `error` as the result to all requests, because the leadership is over or the ISR is too small."""
        heap, self._heap = self._heap, []
        for _, _, produce, index in heap:
            produce.decide(index, error)


class WaitingFetch(Waiting):
    """A consumer's fetch that found fewer than `min_bytes`. It is done when another read may give a better result."""

    __slots__ = ("_complete", "_counted", "missing_bytes")

    def __init__(self, missing_bytes: int, complete: Callable[[WaitingFetch], None]) -> None:
        super().__init__()
        self.missing_bytes = missing_bytes
        self._complete = complete
        self._counted: dict[FetchQueue, int] = {}

    def wait_on(self, queue: FetchQueue) -> None:
        """Counts the bytes that are committed in this partition from now on."""
        self._counted[queue] = queue.committed_bytes
        queue.fetches[self] = None

    def count_earlier(self, size_bytes: int) -> None:
        """Counts bytes that were committed before `wait_on`. They must be fewer than those that are missing."""
        self.missing_bytes -= size_bytes

    def committed(self, queue: FetchQueue) -> None:
        """Counts the newly committed bytes of one partition, and finishes the fetch if it has enough."""
        before = self._counted[queue]
        self._counted[queue] = queue.committed_bytes
        self.missing_bytes -= queue.committed_bytes - before
        if self.missing_bytes <= 0:
            self.finish()

    def finish(self) -> None:
        """Ends the wait: enough was committed, there is something else to report, or the time is up."""
        if self.done:
            return
        self.done = True
        for queue in self._counted:
            queue.fetches.pop(self, None)
        self._counted.clear()
        complete = self._complete
        self._complete = _ignore  # its owner may keep this object, which would be a cycle
        complete(self)


def _ignore(_: WaitingFetch) -> None:
    pass


class FetchQueue:
    """The fetches that wait for one partition."""

    __slots__ = ("committed_bytes", "fetches")

    def __init__(self) -> None:
        self.committed_bytes = 0  # since the start of this leadership: only differences matter
        self.fetches: dict[WaitingFetch, None] = {}

    def committed(self, size_bytes: int) -> None:
        """Tells the waiting fetches that the high watermark has advanced past this many bytes."""
        self.committed_bytes += size_bytes
        if self.fetches:
            for fetch in tuple(self.fetches):
                fetch.committed(self)

    def finish_all(self) -> None:
        """Ends all waits, because the leadership has changed or the partition is gone."""
        for fetch in tuple(self.fetches):
            fetch.finish()
