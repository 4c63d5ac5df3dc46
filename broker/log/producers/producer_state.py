"""What a partition remembers about its producers (KIP-98): their last five batches and open transactions. Pure.

Rule 17: (producer id, epoch, sequence) is appended at most once. A leader calls `check` before it appends; leader and
follower call `record` afterwards. The rules are those of Kafka's ProducerAppendInfo, except for the fifth:

    the batch equals one of the last five            a duplicate: it gets its first offset back
    older producer epoch                             InvalidProducerEpochError (a newer instance took over)
    newer producer epoch                             must begin at sequence 0
    same epoch                                       must be the last sequence + 1; 2**31 - 1 is followed by 0
    unknown, never wrote here; not the first leader  must begin at sequence 0
    unknown otherwise (expired, or its data deleted) any sequence

The fifth rule exists because some producers, such as librdkafka's, send to a new leader while batches to the old one
are still unanswered. They treat one acknowledgement as covering everything that they sent before. If the earlier
batches were lost with the old leader, accepting the next one would acknowledge records that exist nowhere. So a log
remembers the highest producer id that it may have forgotten, and an unknown id above that never wrote to the log.

The first leader of a partition has no predecessor that could have lost batches. It accepts any sequence, because a
topic may be deleted and created again while its producers run. In version 2 of the transaction protocol, each
transaction has its own epoch and begins at sequence 0, so an unknown producer must begin at 0 under every leader.

A transaction ends with a marker, for which a leader calls `check_marker` (KIP-890, KIP-1228):

    lower producer epoch than in the log      InvalidProducerEpochError
    lower coordinator epoch than in the log   TransactionCoordinatorFencedError
    a decision that was marked already        a repeated marker, which is not appended again
    version 1, same producer epoch            appended: all transactions of one epoch end like this
    version 2, same producer epoch            no transaction is open: a repeated marker, which is not appended again
                                              one is open: InvalidProducerEpochError, the marker is of an earlier one
    higher producer epoch                     appended; from now on, batches of the earlier epochs are refused

In version 1, only the number of the coordinator's decision distinguishes a late marker from the marker of the next
transaction. That number is not stored in the log, so a leader knows it only for the markers that it has appended
itself. A marker that was meant for the previous leader is refused because of its leader epoch.

A client that opens a new producer for every request creates a million ids a day, and writing them all to a snapshot
takes seconds. So above `PRODUCERS_MAX`, the log forgets the producer that has been idle the longest. It uses the order
of the batches and not a clock, so that every replica forgets the same ones. A producer with an open transaction is
never forgotten.
"""

from collections import OrderedDict
from collections.abc import Iterator
from typing import Final

from ....proto.errors import (
    InvalidProducerEpochError,
    InvalidRecordError,
    InvalidTxnStateError,
    OutOfOrderSequenceNumberError,
    TransactionCoordinatorFencedError,
)
from ....proto.identifiers import Offset, ProducerEpoch, ProducerId
from ....proto.records.batch import TRANSACTIONAL_FLAG, RecordBatchHeader
from ....proto.records.transaction_marker import TransactionMarker
from .open_transactions import AbortMarker, OpenTransactions
from .producer_entry import NO_EPOCH, SEQUENCE_MASK, ProducedBatch, Producers, SnapshotDraft, decode_snapshot
from .producer_entry import ProducerEntry as ProducerEntry  # re-exported for code that shows it

PRODUCERS_MAX: Final = 100_000
"""The most producers that a partition remembers. Far fewer arrive in the few minutes in which a batch is retried."""
NO_PRODUCER: Final = -1
"""For `forgotten_up_to`: this log knows every producer that ever wrote to it."""
ANY_PRODUCER: Final = 2**63 - 1
"""For `forgotten_up_to`: this log may have forgotten any producer."""
_NEVER: Final = -1
"""A running time before that of any producer."""
_SPARED_MAX: Final = 1_000
"""The search for a producer to forget gives up after skipping this many that have open transactions."""


class ProducerStates:
    """The state of all producers of one partition, as of `end_offset` in its log."""

    def __init__(self, end_offset: int = 0) -> None:
        self._entries: Producers = OrderedDict()
        self.end_offset = end_offset
        self.transactions = OpenTransactions()
        # No producer with a higher id than this was forgotten. Records before the start of the log may be from any
        # producer.
        self.forgotten_up_to = NO_PRODUCER if end_offset == 0 else ANY_PRODUCER
        self._any_sequence: set[int] = set()
        self._draft: SnapshotDraft | None = None
        # The clock of the idle times. It stands still while the broker is down (`producer_expiry.py`).
        self._running_ms = 0
        self._counted_ms: int | None = None  # the monotonic time up to which `_running_ms` has counted
        self._expired_up_to_ms = _NEVER  # a running time
        self.has_aged = False  # True once the idle times may differ from those in a snapshot at `end_offset`

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[int]:
        return iter(self._entries)

    def get(self, producer_id: int) -> ProducerEntry | None:
        """Returns the state of one producer."""
        return self._entries.get(producer_id)

    def last_offsets(self) -> frozenset[int]:
        """Returns the last offsets of the remembered batches. Compaction keeps them, even if they are empty."""
        return frozenset(batch.last_offset for entry in self._entries.values() for batch in entry.batches)

    def marker_epochs(self) -> dict[int, int]:
        """Returns the epochs of producers with a marker but no remembered batch. Compaction keeps those markers."""
        return {producer_id: entry.epoch for producer_id, entry in self._entries.items() if not entry.batches}

    def open_transaction(self, producer_id: int) -> ProducerEpoch | None:
        """Returns the epoch of this producer's open transaction, or None if it has none."""
        entry = self._entries.get(producer_id)
        return None if entry is None or entry.transaction_start is None else ProducerEpoch(entry.epoch)

    def check(
        self, header: RecordBatchHeader, is_first_leader: bool, transaction_version: int = 1
    ) -> ProducedBatch | None:
        """Checks whether the leader may append a client's batch.

        Returns None if it may. If the batch is a duplicate, returns the original with its offsets.

        :param is_first_leader: True if the partition has had no other leader epoch
        :param transaction_version: the version of the producer's transaction protocol, if the batch is transactional
        :raises OutOfOrderSequenceNumberError: sequences are missing before it, or it is a duplicate older than the last
            five.
        :raises InvalidProducerEpochError: a newer epoch of this producer was seen.
        :raises InvalidRecordError: it has a producer id but no sequence.
        :raises InvalidTxnStateError: it is not transactional, but a transaction of this producer is open.
        """
        first_sequence = header.base_sequence
        if first_sequence < 0:
            raise InvalidRecordError(f"producer {header.producer_id} sent a batch without a sequence number")
        entry = self._entries.get(header.producer_id)
        if entry is None or entry.epoch == NO_EPOCH:
            self._check_unknown(header, is_first_leader, transaction_version)
            return None
        if header.producer_epoch != entry.epoch:
            self._check_other_epoch(header, entry)
            return None
        batches = entry.batches
        expected = (batches[-1].last_sequence + 1) & SEQUENCE_MASK if batches else 0
        if first_sequence == expected:
            if entry.transaction_start is not None:
                _check_transactional(header)
            return None
        last_sequence = header.last_sequence
        for batch in batches:
            if batch.first_sequence == first_sequence and batch.last_sequence == last_sequence:
                return batch
        raise OutOfOrderSequenceNumberError(
            f"producer {header.producer_id} epoch {entry.epoch}: got sequence number {first_sequence}, expected "
            f"{expected}"
        )

    def check_own_state(self, header: RecordBatchHeader) -> None:
        """Checks the epoch of a batch that a coordinator writes for a producer. Its sequence number is ignored.

        :raises InvalidProducerEpochError: a newer epoch of this producer was seen.
        """
        entry = self._entries.get(header.producer_id)
        if entry is not None and header.producer_epoch < entry.epoch:
            raise _old_epoch(header.producer_id, header.producer_epoch, entry)

    def check_marker(self, marker: TransactionMarker, transaction_version: int) -> bool:
        """Checks whether the leader may append the marker that ends a transaction.

        Returns True if the marker is a duplicate, which must not be appended again.

        :raises InvalidProducerEpochError: the transaction is not the one that the marker was made for.
        :raises TransactionCoordinatorFencedError: a newer coordinator has written to this log.
        """
        entry = self._entries.get(marker.producer_id)
        if entry is None:
            return False
        is_same = transaction_version >= 2 and marker.producer_epoch == entry.epoch
        if marker.producer_epoch < entry.epoch or (is_same and entry.transaction_start is not None):
            raise _old_epoch(marker.producer_id, marker.producer_epoch, entry)
        if marker.coordinator_epoch < entry.coordinator_epoch:
            raise TransactionCoordinatorFencedError(
                f"producer {marker.producer_id}: a marker of coordinator epoch {marker.coordinator_epoch}, but epoch "
                f"{entry.coordinator_epoch} has already started"
            )
        is_marked = 0 < marker.decision <= entry.decision and marker.coordinator_epoch == entry.coordinator_epoch
        return is_same or is_marked

    def marked(self, marker: TransactionMarker) -> None:
        """Remembers the decision of a marker that the leader has appended."""
        entry = self._entries.get(marker.producer_id)
        if entry is not None and marker.decision > 0:
            entry.decided(marker.decision)

    def _check_unknown(self, header: RecordBatchHeader, is_first_leader: bool, transaction_version: int) -> None:
        if header.base_sequence == 0:
            return
        # client case: unknown-producer
        may_be_known = is_first_leader or header.producer_id <= self.forgotten_up_to
        if transaction_version < 2 and (may_be_known or header.producer_id in self._any_sequence):
            return
        raise OutOfOrderSequenceNumberError(
            f"producer {header.producer_id} epoch {header.producer_epoch}: got sequence number "
            f"{header.base_sequence}, but this log has no earlier records of the producer"
        )

    @staticmethod
    def _check_other_epoch(header: RecordBatchHeader, entry: ProducerEntry) -> None:
        if header.producer_epoch < entry.epoch:
            raise _old_epoch(header.producer_id, header.producer_epoch, entry)
        if header.base_sequence != 0:
            raise OutOfOrderSequenceNumberError(
                f"producer {header.producer_id}: the new epoch {header.producer_epoch} must start at sequence number "
                f"0, not {header.base_sequence}"
            )
        if entry.transaction_start is not None:
            _check_transactional(header)

    def record(self, header: RecordBatchHeader, base_offset: int, timestamp_ms: int) -> None:
        """Remembers a batch that was appended at `base_offset`. Accepts every batch: the leader has checked it."""
        entries = self._entries
        producer_id = header.producer_id
        entry = entries.get(producer_id)
        if entry is None:
            entry = self._add(producer_id)
        else:
            entries.move_to_end(producer_id)
            if self._draft is not None:
                self._draft.moved_to_end(producer_id)
        entry.batch_appended(header, base_offset, timestamp_ms)
        if header.attributes & TRANSACTIONAL_FLAG and entry.transaction_start is None:
            entry.begin_transaction(Offset(base_offset))
            self.transactions.begin(base_offset)

    def advance_to(self, end_offset: int) -> None:
        """Notes that all batches below `end_offset` were recorded."""
        self.end_offset = end_offset

    def record_marker(
        self, header: RecordBatchHeader, offset: int, marker: TransactionMarker | None
    ) -> AbortMarker | None:
        """Like `record`, but for a control batch. `marker` is its content, or None if compaction has emptied it.

        If the marker aborts a transaction that has records in this log, returns its entry for the index of aborted
        transactions.
        """
        entry = self._entries.get(header.producer_id) or self._add(header.producer_id)
        first_offset = entry.transaction_start
        entry.marker_appended(header, marker)
        if self._draft is not None:
            self._draft.changed(header.producer_id)
        if first_offset is None:
            return None
        last_stable_offset = self.transactions.end(first_offset, offset)
        if marker is None or marker.commits:
            return None
        return AbortMarker(ProducerId(header.producer_id), first_offset, Offset(offset), last_stable_offset)

    def _add(self, producer_id: int) -> ProducerEntry:
        excess = len(self._entries) + 1 - PRODUCERS_MAX
        if excess > 0:
            # The excess can be above 1 if open transactions kept earlier calls from forgetting a producer.
            self._forget_oldest(min(excess, 2))
        entry = self._entries[producer_id] = ProducerEntry()
        self._any_sequence.discard(producer_id)
        if self._draft is not None:
            self._draft.moved_to_end(producer_id)
        return entry

    def count_running_time(self, monotonic_ms: int) -> None:
        """Adds the time since the last call to the running time. The first call only begins to count."""
        counted_ms = self._counted_ms
        self._counted_ms = monotonic_ms
        if counted_ms is not None and monotonic_ms > counted_ms:
            self._running_ms += monotonic_ms - counted_ms
            self.has_aged = self.has_aged or bool(self._entries)

    def begin_check(self, monotonic_ms: int, expiration_ms: int | None) -> None:
        """Decides that the producers that were idle for `expiration_ms` have expired. With None, nobody has.

        Snapshots leave them out from now on. They stay in memory until `forget_expired`.
        """
        self.count_running_time(monotonic_ms)
        self._expired_up_to_ms = _NEVER if expiration_ms is None else self._running_ms - expiration_ms
        self._draft = None  # a roll that is being prepared begins another one

    def find_idle(self, producer_ids: list[int], monotonic_ms: int) -> bool:
        """Begins the idle time of those that have written since the last check. Returns True if any has not."""
        self.count_running_time(monotonic_ms)
        has_idle = False
        for producer_id in producer_ids:
            entry = self._entries.get(producer_id)
            if entry is None:
                continue
            if entry.seen:
                entry.begin_idling(self._running_ms)
                if self._draft is not None:
                    self._draft.changed(producer_id)
            else:
                has_idle = True
        return has_idle

    def forget_expired(self, producer_ids: list[int]) -> None:
        """Forgets those of these producers that had expired at `begin_check`, unless they have written since."""
        for producer_id in producer_ids:
            entry = self._entries.get(producer_id)
            if entry is not None and entry.has_expired(self._expired_up_to_ms):
                self.forget(producer_id)

    def _forget_oldest(self, count: int) -> None:
        oldest: list[int] = []
        spared = 0
        for producer_id, entry in self._entries.items():
            if len(oldest) >= count or spared >= _SPARED_MAX:
                break
            if entry.transaction_start is None:
                oldest.append(producer_id)
            else:
                spared += 1
        for producer_id in oldest:
            self.forget(producer_id)

    def forget(self, producer_id: int) -> None:
        """Forgets a known producer that has no open transaction."""
        del self._entries[producer_id]
        if self._draft is not None:
            self._draft.removed(producer_id)
        self.forgotten_up_to = max(self.forgotten_up_to, producer_id)

    def clear(self, end_offset: Offset) -> None:
        """Forgets everything, because no batch before `end_offset` is known, as in a log that begins there."""
        self._entries.clear()
        self._draft = None
        self.transactions.clear()
        self.end_offset = end_offset
        # A log that starts at offset 0 copies every batch again. If compaction has removed one, `batch_missing` is
        # called.
        self.forgotten_up_to = NO_PRODUCER if end_offset == 0 else ANY_PRODUCER

    def take_any_sequence_of(self, producer_id: int) -> None:
        """Lets this unknown producer begin with any sequence number."""
        self._any_sequence.add(producer_id)

    def batch_missing(self) -> None:
        """Notes that a batch is missing from the log, so that any producer may have been forgotten."""
        self.forgotten_up_to = ANY_PRODUCER

    def draft_snapshot(self) -> bool:
        """Does a short step of the work of the next `encode`. Returns True if there are further steps."""
        if self._draft is None:
            self._draft = SnapshotDraft(self._entries, self._expired_up_to_ms)
        return self._draft.place_next()

    def encode(self, *, with_idle_times: bool = False) -> bytes:
        """Returns a snapshot. The idle times are this broker's own, so they belong only into its own files."""
        draft = self._draft or SnapshotDraft(self._entries, self._expired_up_to_ms)
        self._draft = None
        return draft.finish(self.forgotten_up_to, self._running_ms if with_idle_times else None)

    @classmethod
    def decode(cls, data: bytes, end_offset: Offset) -> ProducerStates:
        """Reads a snapshot taken at `end_offset`.

        :raises CorruptFileError: see `decode_snapshot`.
        """
        states = cls(end_offset)
        states._entries, forgotten_up_to, states._running_ms = decode_snapshot(data)
        states.forgotten_up_to = ANY_PRODUCER if forgotten_up_to is None else forgotten_up_to
        starts = [entry.transaction_start for entry in states._entries.values() if entry.transaction_start is not None]
        for first_offset in sorted(starts):
            states.transactions.begin(first_offset)
        states._forget_oldest(len(states._entries) - PRODUCERS_MAX)
        return states


def _check_transactional(header: RecordBatchHeader) -> None:
    if not header.is_transactional:
        raise InvalidTxnStateError(
            f"producer {header.producer_id} epoch {header.producer_epoch}: the batch is not transactional, but a "
            "transaction of the producer is open"
        )


def _old_epoch(producer_id: int, epoch: int, entry: ProducerEntry) -> InvalidProducerEpochError:
    return InvalidProducerEpochError(
        f"producer {producer_id}: got epoch {epoch}, but epoch {entry.epoch} has already started"
    )


def _batch(last_sequence: int, last_offset: int, offset_delta: int, timestamp_ms: int) -> ProducedBatch:
    first_sequence = (last_sequence - offset_delta) & SEQUENCE_MASK
    return ProducedBatch(first_sequence, last_sequence, last_offset - offset_delta, last_offset, timestamp_ms)
