"""Lets members keep the records that an earlier leader has delivered to them, by claiming them (rule S10).

Locks are not stored, so a new leader learns from the members which records they are working on. It delivers nothing
until the old leader's lease has ended, and first grants the claims that have arrived by then. A later claim is granted
too, if its record is still available.

A claim may be stale or forged. So it can get no more than a fetch could: the record must be readable and available, the
delivery count must be the one that this leader has computed, and the limit of locks applies.
"""

from collections.abc import Iterable
from itertools import islice
from typing import TYPE_CHECKING, Protocol

from ..bucket.downloading import BROKER
from .delivery import Claim
from .share_reader import READ_BYTES_MAX, Read, with_copies

if TYPE_CHECKING:
    from ..replication.partition import Partition
    from .context import ShareContext
    from .share_partition import SharePartition
    from .share_reader import ShareReader


class Claimant(Protocol):
    """The part of a member that `Claims` needs."""

    held: int  # the number of records that it holds in all partitions of this broker

    @property
    def member_id(self) -> str: ...


class Claims:
    """The undecided claims in one share partition."""

    def __init__(self, context: ShareContext, group_id: str, partition: Partition, reader: ShareReader) -> None:
        self._context = context
        self._group_id = group_id
        self._partition = partition
        self._reader = reader
        self._undecided: dict[Claimant, dict[int, Claim]] = {}  # by offset
        # Set while all claims wait for records to become readable: the end offsets of the state and of the reader.
        # Nothing can be decided until one of them changes.
        self._blocked_at: tuple[int, int] | None = None

    def __bool__(self) -> bool:
        return bool(self._undecided)

    def set(self, member: Claimant, claims: Iterable[Claim]) -> None:
        """Replaces the member's undecided claims. Claims beyond the partition's limit of locks are ignored."""
        count_max = self._context.settings(self._group_id).share_partition_max_record_locks
        self._undecided[member] = {claim.offset: claim for claim in islice(claims, count_max)}
        self._blocked_at = None

    def forget(self, member: Claimant) -> None:
        self._undecided.pop(member, None)

    def is_undecided(self, member: Claimant, first_offset: int, last_offset: int) -> bool:
        """Returns True if the member has an undecided claim for any of these offsets."""
        claims = self._undecided.get(member)
        return claims is not None and not claims.keys().isdisjoint(range(first_offset, last_offset + 1))

    def decide(self, core: SharePartition, now_ms: int) -> bool:
        """Grants or refuses the claims, except those whose records cannot be read yet.

        Returns False if it must be called again before anything is delivered. Each call reads the log only once, so
        that other clients are served in between.
        """
        core.advance_log_start(self._partition.start_offset)
        end_offsets = core.end_offset, self._reader.end_offset
        if end_offsets == self._blocked_at:
            return True
        unread_offsets = []
        for member, claims in tuple(self._undecided.items()):
            for claim in tuple(claims.values()):
                is_plausible = self._is_in_log(claim) and claim.offset < core.end_offset_max
                if is_plausible and claim.offset >= core.end_offset:
                    unread_offsets.append(claim.offset)
                    continue
                del claims[claim.offset]
                if is_plausible and core.claim(member.member_id, claim, now_ms):
                    member.held += 1
                    self._context.granted_claims += 1
                else:
                    self._context.refused_claims += 1
            if not claims:
                del self._undecided[member]
        if core.end_offset >= self._reader.end_offset:  # a transaction is open, or a new leader's high watermark lags
            self._blocked_at = end_offsets
            return True
        return not unread_offsets or not self._read_on(core, max(unread_offsets) + 1)

    def is_for_lost_record(self, claim: Claim, last_offset: int) -> bool:
        """Returns True if the log has a different record at any offset from the claim's to `last_offset`.

        A record that was deleted does not count.
        """
        log = self._partition.log
        first_kept = min(max(claim.offset, log.log_start_offset), last_offset)
        ends = {claim.offset, first_kept, last_offset}  # epochs only grow, so those between need no check
        return any(log.epoch_for_offset(offset) not in (None, claim.batch_epoch) for offset in ends)

    def _is_in_log(self, claim: Claim) -> bool:
        """Returns True if the log has the claimed record, and no unclean election has replaced it with another one."""
        log = self._partition.log
        return claim.offset < log.log_end_offset and log.epoch_for_offset(claim.offset) == claim.batch_epoch

    def _read_on(self, core: SharePartition, end_offset: int) -> bool:
        """Reads records that the state does not know yet, and returns True if there were any.

        The log must be read, because only it shows which offsets have no job for this group, and how many attempts a
        retry copy from the ladder has already had.
        """
        offset = core.end_offset
        # If this waited for a thread, the claimed records could be delivered to other members in the meantime.
        read = self._reader.read(
            offset, end_offset - offset, READ_BYTES_MAX, BROKER, min_one_batch=True, may_wait=False
        )
        if isinstance(read, Read):
            core.take_in(with_copies(core, read, self._group_id, self._partition), end_offset)
        return core.end_offset > offset
