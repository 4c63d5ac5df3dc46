"""Commits the finished records of a window, while its calls go on.

With a transaction, this is where the held results are written. If the transaction fails, they are written again, and no
handler is called for that. But first its outcome must be settled, because a commit that timed out may have succeeded.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from ..consume.group.offset_messages import Offsets
from .commits import PlainCommits, TransactionalCommits
from .failures import Fault, fault_of
from .results import ResultRouter
from .window import Entry, Window

_TRANSACTION_BYTES_MAX: Final = 4 * 1024 * 1024
"""When a gap closes, many results become ready at once. One transaction for all of them might outlast its timeout."""
_RECORDS_MAX: Final = 1 << 16


class WindowCommits:
    """Only one of its coroutines may run at a time."""

    def __init__(
        self,
        window: Window,
        commits: PlainCommits | TransactionalCommits,
        router: ResultRouter | None,
        *,
        check_sends: Callable[[], None],
        on_committed: Callable[[Sequence[Entry], Offsets], None],
        on_refused: Callable[[Entry, Exception], None],
    ) -> None:
        """Creates it unsettled, because an earlier process may have left a transaction open.

        :param check_sends: raises an error if a result may be missing
        :param on_refused: is called with a record whose own results cannot be written
        """
        self.is_behind = False
        """True if the last commit had to leave finished records for the next one."""
        self._window = window
        self._commits = commits
        self._router = router
        self._check_sends = check_sends
        self._on_committed = on_committed
        self._on_refused = on_refused
        self._unsettled: Sequence[Entry] | None = ()  # the records of a commit that has not succeeded
        # Each failure halves this. That finds a record whose results are refused, and a size that ends in time.
        self._records_max = _RECORDS_MAX

    @property
    def is_settled(self) -> bool:
        """False while the window may have records that are already committed."""
        return self._unsettled is None

    def choose(self) -> list[Entry]:
        """Returns the records for the next commit."""
        entries = self._window.committable(self._records_max, _TRANSACTION_BYTES_MAX)
        result_bytes = sum(entry.result_bytes for entry in entries)
        self.is_behind = len(entries) == self._records_max or result_bytes >= _TRANSACTION_BYTES_MAX
        return entries

    async def commit(self, entries: Sequence[Entry], offsets: Offsets) -> None:
        """Writes the results of these records, and commits the offsets. Unless that succeeds, `settle` must follow.

        :raises KafkaError: the commit has failed, and no record is at fault
        """
        self._unsettled = entries
        records_max = self._records_max
        self._records_max = max(1, len(entries) // 2) if entries else records_max
        await asyncio.sleep(0)  # a task that a handler has left behind shows itself before the commit
        await self._commits.begin()
        refusal = await self._write(entries)
        self._check_sends()
        if refusal is None:
            await self._commits.commit(offsets)
            self._unsettled = None
            self._records_max = min(2 * records_max, _RECORDS_MAX)
            self._on_committed(entries, offsets)
            return
        senders = [entry for entry in entries if entry.results]
        if not senders or fault_of(refusal) is not Fault.RECORD:
            raise refusal
        if len(senders) == 1:
            self._on_refused(senders[0], refusal)

    async def settle(self) -> None:
        """Ends the last transaction, and finds out whether it was committed after all.

        :raises KafkaError: the outcome is still unknown
        """
        entries = self._unsettled or ()
        offsets = await self._commits.settle()
        self._unsettled = None
        if offsets:
            self._on_committed([entry for entry in entries if entry.lane.partition in offsets], offsets)

    async def _write(self, entries: Sequence[Entry]) -> Exception | None:
        """Writes the held results, and returns the error if one of them has failed."""
        if self._router is None or not isinstance(self._commits, TransactionalCommits):
            return None
        try:
            await self._router.write(result for entry in entries for result in entry.results)
        except Exception as error:  # noqa: BLE001  # a partitioner can raise anything
            return self._commits.failure or error
        return await self._commits.flush()
