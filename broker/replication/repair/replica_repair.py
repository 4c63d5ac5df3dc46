"""The repair of one replica: asks the others for each damaged range, piece by piece, and has the log take the pieces.

Each piece may come from another replica, so a range is intact again as long as every batch in it is intact somewhere.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

from ....proto.errors import ErrorCode, KafkaError, NetworkError
from ....proto.identifiers import NONE_ID, BrokerId
from ....proto.records.batch import batches
from ....proto.replication_pb2 import FetchRangeRequest, FetchRangeResponse
from ...log.integrity.damage import DamagedRange
from ...log.upkeep.log_repair import LogRepair
from ...log.upkeep.repair_piece import PeerLog, Piece
from ...log.upkeep.scrub import scrub_log
from ..coordinated_compaction import RecopyReason
from ..problems import ProblemKind
from .compacted_piece import fits_removals

if TYPE_CHECKING:
    from ..partition import Partition

logger = logging.getLogger(__name__)

type AskPeer = Callable[[BrokerId, FetchRangeRequest], Awaitable[FetchRangeResponse]]
"""Raises as `ReplicaTransport.fetch_range`."""

_PIECE_BYTES: Final = 8 << 20
"""What is gathered before it is written."""
_EXAMINED_BYTES_MAX: Final = 4 << 20
"""A range up to this size is read again before it is fetched, because an error of the disk may have passed."""


class ReplicaRepair:
    """One attempt after another, for as long as the replica has damage. Each method may raise KafkaStorageError."""

    def __init__(self, partition: Partition, ask: AskPeer) -> None:
        self._partition = partition
        self._log = partition.log
        self._writer = LogRepair(partition.log)
        self._ask = ask
        self.silent: set[BrokerId] = set()  # have not answered in the last attempt
        self.with_unfit_copy: set[BrokerId] = set()  # have a range that was lacked in the last attempt (rule 41)
        self._unfit: dict[BrokerId, bool] = {}  # their batches do not fit into the last range; True if they are intact
        self._others_from = NONE_ID  # the lowest offset after a missing one that a peer has offered

    async def attempt(self, peers: Sequence[BrokerId], *, gives_up: bool = False) -> list[tuple[int, int]]:
        """Repairs what `peers` have. `gives_up`: what they lack becomes empty offsets, which are returned."""
        log = self._log
        clock = self._partition.host.clock
        self.silent.clear()
        with_unfit_copy: set[BrokerId] = set()
        given_up: list[tuple[int, int]] = []
        lacked: set[DamagedRange] = set()
        for segment in self._writer.differing:
            if await self._writer.restore_file(segment, clock.wall_ms()) and segment.removed:
                self._note(ProblemKind.FILE_REBUILT, f"{segment.path} was deleted or replaced, and is written again.")
        offset = 0
        while not log.closed and (
            next_range := next((span for span in log.damaged_ranges if span.end_offset > offset), None)
        ):
            damaged = self._examined(next_range)
            if damaged is not None:
                rest = await self._repair(damaged, peers, given_up if gives_up else None)
                intact = {peer for peer, is_intact in self._unfit.items() if is_intact}
                if (leader := self._partition.leader) is not None:
                    intact &= leader.state.isr.committed  # no other replica can take over
                if rest is not None and self._partition.leader_id in intact:
                    self._partition.compaction.recopy(RecopyReason.UNFIT_REPAIR)
                    self._partition.fetch_again()
                elif rest is not None and not self.silent and not intact:  # a leader hands over first
                    lacked.add(rest)
                    with_unfit_copy.update(self._unfit)
            offset = next_range.end_offset
        self._writer.attempted(lacked)
        self.with_unfit_copy = with_unfit_copy
        if log.lacks_producer_state and not log.damaged_ranges:
            first_offset, end_offset = self._writer.state_span()
            await scrub_log(log, first_offset=first_offset, end_offset=end_offset)
            await self._writer.rebuild_state()
        return given_up

    def _examined(self, damaged: DamagedRange) -> DamagedRange | None:
        log = self._log
        offset = max(damaged.first_offset, self._log.log_start_offset)
        if damaged.end_position - damaged.position <= _EXAMINED_BYTES_MAX:
            self._writer.examine(offset)
        return log.damage_at(offset)

    async def _repair(
        self, damaged: DamagedRange, peers: Sequence[BrokerId], given_up: list[tuple[int, int]] | None
    ) -> DamagedRange | None:
        """Returns the rest of the range, if no peer that answers has its first batch."""
        log = self._log
        first_offset = damaged.first_offset
        size_bytes = 0
        sources: set[BrokerId] = set()
        rest: DamagedRange | None = damaged
        lacked = None
        has_records = False
        while rest is not None and lacked is None:
            truncations = log.truncations
            offset = max(rest.first_offset, log.log_start_offset)
            piece = await self._gather(offset, rest, peers, sources, takes_any=given_up is not None)
            if log.truncations != truncations or rest not in log.damaged_ranges:
                break
            is_fetched = piece is not None
            if piece is None and given_up is not None:
                end = rest.end_offset if self._others_from == NONE_ID else min(self._others_from, rest.end_offset)
                piece = self._writer.empty_piece(offset, end)
            if piece is None:
                lacked = rest
            elif await self._writer.apply(rest, piece, self._partition.host.clock.wall_ms()):
                if is_fetched:
                    size_bytes += len(piece.records)
                    has_records = has_records or any(header.record_count for _, header in batches(piece.records))
                elif given_up is not None:
                    given_up.append((piece.first_offset, piece.next_offset))
                rest = log.damage_at(piece.next_offset) if piece.next_offset < rest.end_offset else None
            else:
                break
        if sources and log.damage_at(max(first_offset, log.log_start_offset)) is None:
            end_offset = damaged.end_offset if rest is None else rest.first_offset
            self._repaired(damaged, end_offset, size_bytes, sources, has_records=has_records)
        return lacked

    async def _gather(
        self, offset: int, damaged: DamagedRange, peers: Sequence[BrokerId], sources: set[BrokerId], *, takes_any: bool
    ) -> Piece | None:
        """Returns the batches from `offset` on that the first peer with any has. `takes_any`: even if compaction has
        removed what they need, or what this log needs of them. That is still more than empty offsets are.
        """
        self._others_from = NONE_ID
        end_offset = damaged.end_offset
        self._unfit.clear()
        for peer in peers:
            piece = await self._fetch(peer, offset, end_offset)
            if piece is None:
                continue
            while piece.next_offset < end_offset and len(piece.records) < _PIECE_BYTES:
                more = await self._fetch(peer, piece.next_offset, end_offset)
                if more is None:
                    break
                is_compacted = piece.is_compacted or more.is_compacted
                piece = Piece(
                    piece.first_offset, more.next_offset, piece.records + more.records, is_compacted, more.peer
                )
            if takes_any or await fits_removals(self._log, damaged, piece):
                sources.add(peer)
                return piece
            self._unfit[peer] = piece.peer.is_intact
        return None

    async def _fetch(self, peer: BrokerId, offset: int, end_offset: int) -> Piece | None:
        if peer in self.silent:
            return None
        log = self._log
        topic_id, number = self._partition.key
        anchor = self._anchor(end_offset)
        epoch = log.epoch_for_offset(anchor)
        request = FetchRangeRequest(
            topic_id=topic_id,
            partition=number,
            offset=offset,
            end_offset=end_offset,
            epoch=NONE_ID if epoch is None else epoch,
        )
        try:
            response = await self._ask(peer, request)
            if response.error_code:
                raise NetworkError(ErrorCode.of(response.error_code).name)
        except NetworkError as error:
            logger.debug("repair_unanswered partition=%s peer=%d error=%s", self._partition, peer, error)
            self.silent.add(peer)
            return None
        records = response.records
        if not records:
            if response.next_offset > offset and not offset < self._others_from < response.next_offset:
                self._others_from = response.next_offset
            return None
        peer_log = PeerLog(
            response.epoch_end_offset > anchor,
            response.offset_gaps,
            response.cleaned_to,
            response.cleaned_by,
            response.cleaned_by_epoch,
            response.removed_below,
            response.is_intact,
        )
        try:
            return self._writer.checked_piece(records, offset, end_offset, peer_log)
        except KafkaError as error:
            logger.warning("repair_refused partition=%s peer=%d error=%s", self._partition, peer, error)
            return None

    def _anchor(self, offset: int) -> int:
        """Returns where the histories are compared: at the first intact batch from `offset` on, or else at the last
        record.

        An epoch cache that was rebuilt from the batches knows nothing of damaged ones.
        """
        last = self._log.log_end_offset - 1
        while offset < last and (damaged := self._log.damage_at(offset)) is not None:
            offset = damaged.end_offset
        return min(offset, last)

    def _repaired(
        self, damaged: DamagedRange, end_offset: int, size_bytes: int, sources: set[BrokerId], *, has_records: bool
    ) -> None:
        logger.warning(
            "log_repaired partition=%s first_offset=%d end_offset=%d bytes=%d from=%s",
            self._partition,
            damaged.first_offset,
            end_offset,
            size_bytes,
            sorted(sources),
        )
        outcome = (
            f"They were copied from {brokers_named(sources)}."
            if has_records
            else f"They are empty now, as on {brokers_named(sources)}, where their records were given up or compacted."
        )
        self._partition.host.problems.report(
            ProblemKind.REPAIRED,
            f"Offsets {damaged.first_offset} to {end_offset - 1} were damaged ({damaged.reason}). {outcome}",
            self._partition.topic,
            self._partition.key[1],
            first_offset=damaged.first_offset,
            end_offset=end_offset,
            size_bytes=size_bytes,
        )

    def _note(self, kind: ProblemKind.ValueType, message: str) -> None:
        self._partition.host.problems.report(kind, message, self._partition.topic, self._partition.key[1])


def brokers_named(brokers: set[BrokerId]) -> str:
    """Returns a text such as "broker 2" or "brokers 2, 3"."""
    noun = "brokers" if len(brokers) > 1 else "broker"
    return f"{noun} {', '.join(map(str, sorted(brokers)))}"
