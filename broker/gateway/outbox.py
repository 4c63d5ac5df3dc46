"""Queues the responses of one job stream, and counts how many more jobs its client has asked for."""

import asyncio
from collections import deque
from collections.abc import Sequence
from typing import Final

from ...proto.records_pb2 import AcknowledgementResult, Job, TakeJobsResponse
from .memory import RESPONSE_BYTES

RESULTS_MAX: Final = 10_000
"""Backpressure: with this many acknowledgements whose results are not sent yet, the stream is not read."""
_RESULTS_PER_RESPONSE: Final = 2_000
_WARNINGS_MAX: Final = 100


class Outbox:
    """Everything that is added while a response is written goes into the next one."""

    def __init__(self) -> None:
        self._jobs: deque[tuple[Job, int]] = deque()  # with their sizes
        self._job_bytes = 0
        self._results: deque[AcknowledgementResult] = deque()
        self._owed_results = 0  # including those that are not known yet
        self._warnings: deque[str] = deque(maxlen=_WARNINGS_MAX)
        self._is_closed = False
        self._owes_stopped = False
        self._is_due = asyncio.Event()
        self._wants_jobs = asyncio.Event()
        self._takes_requests = asyncio.Event()
        self._takes_requests.set()
        self.credit = 0

    def add_credit(self, count: int) -> None:
        self.credit += count
        self._update()

    def stop(self) -> None:
        """Takes back all credit, and tells the client so after the jobs that wait here."""
        self.credit = 0
        self._owes_stopped = True
        self._is_due.set()
        self._update()

    async def until_jobs_are_wanted(self) -> None:
        """Returns when the client has asked for more, and reads what it gets."""
        while not self._wants_jobs.is_set():
            await self._wants_jobs.wait()

    async def until_requests_are_taken(self) -> None:
        await self._takes_requests.wait()

    def add_jobs(self, jobs: Sequence[Job]) -> int:
        """Uses up one credit for each job. Returns their size in bytes."""
        sizes_bytes = [job.ByteSize() for job in jobs]
        size_bytes = sum(sizes_bytes)
        self._jobs.extend(zip(jobs, sizes_bytes, strict=True))
        self._job_bytes += size_bytes
        self.credit -= len(jobs)
        self._is_due.set()
        self._update()
        return size_bytes

    def expect_results(self, count: int) -> None:
        self._owed_results += count
        self._update()

    def add_result(self, result: AcknowledgementResult) -> None:
        self._results.append(result)
        self._is_due.set()

    def add_warning(self, warning: str) -> None:
        self._warnings.append(warning)
        self._is_due.set()

    def close(self) -> list[Job]:
        """Closes the outbox. From now on, only the results that are owed are sent. Returns the jobs that were not."""
        unsent = [job for job, _ in self._jobs]
        self._jobs.clear()
        self._is_closed = True
        self.credit = 0
        self._is_due.set()
        self._update()
        return unsent

    async def next_response(self) -> TakeJobsResponse | None:
        """Returns the next response, or None at the end of the stream."""
        while not (self._jobs or self._results or self._warnings or self._owes_stopped):
            if self._is_closed and not self._owed_results:
                return None
            self._is_due.clear()
            await self._is_due.wait()
        response = TakeJobsResponse(warnings=self._warnings)
        self._warnings.clear()
        result_count = min(len(self._results), _RESULTS_PER_RESPONSE)
        response.results.extend([self._results.popleft() for _ in range(result_count)])
        self._owed_results -= result_count
        jobs = []
        sent_bytes = 0
        while self._jobs and (not sent_bytes or sent_bytes + self._jobs[0][1] <= RESPONSE_BYTES):
            job, size_bytes = self._jobs.popleft()
            jobs.append(job)
            sent_bytes += size_bytes
        response.jobs.extend(jobs)
        self._job_bytes -= sent_bytes
        if self._owes_stopped and not self._jobs:
            response.stopped = True
            self._owes_stopped = False
        self._update()
        return response

    def _update(self) -> None:
        _set_to(self._wants_jobs, self.credit > 0 and self._job_bytes < RESPONSE_BYTES and not self._is_closed)
        _set_to(self._takes_requests, self._owed_results < RESULTS_MAX)


def _set_to(event: asyncio.Event, is_set: bool) -> None:
    if is_set:
        event.set()
    else:
        event.clear()
