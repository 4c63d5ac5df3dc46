"""Walks through all replicas of one partition side by side, while producers, retention and compaction go on.

Each step asks every replica for the digest of a bounded span. Only if the digests differ does it ask for the entries of
the span, which name the offsets. The walk ends at the highest high watermark that a replica had at its start.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Final

from ...base.background import run_together
from ...proto.digest_pb2 import (
    SPAN_DAMAGED,
    SPAN_NOT_COMMITTED,
    SPAN_READ,
    DigestReplicaRequest,
    DigestReplicaResponse,
)
from ...proto.errors import KafkaError, TopicAuthorizationFailedError, error_for
from .comparison import Comparison
from .findings import Finding, PartitionResult

WAIT_S_MAX: Final = 10.0
"""How long to wait for a repair, or for an in-sync replica to learn the high watermark. A replica that exceeds it once
is not waited for again.
"""
SUSPECT_KEYS_MAX: Final = 500_000
_POLL_S: Final = 0.1

type Ask = Callable[[int, DigestReplicaRequest], Awaitable[DigestReplicaResponse]]
"""Sends a request to the broker with this id.

:raises KafkaError: it does not respond
"""
type Responses = dict[int, DigestReplicaResponse]


class PartitionWalk:
    """Call `begin`, and then `step` until it returns False. All that is found is in `result`."""

    def __init__(self, result: PartitionResult, topic_id: bytes, in_sync: Collection[int], ask: Ask) -> None:
        self.result: Final = result
        self.size_bytes = 0
        """The size of the largest replica."""
        self._ask = ask
        self._request = DigestReplicaRequest(topic=result.topic, topic_id=topic_id, partition=result.partition)
        self._in_sync = in_sync
        self._replicas = list(result.replicas)  # those that still answer
        self._waited_in_vain: set[int] = set()
        self._damage: dict[int, tuple[int, int]] = {}  # by broker: the first and end offset of what it met last
        self._comparison = Comparison(by_record=False)
        self._offset = 0
        self._differed = False

    @property
    def share_done(self) -> float:
        """The fraction that has been compared, from 0 to 1."""
        result = self.result
        return (self._offset - result.first_offset) / max(1, result.end_offset - result.first_offset)

    async def begin(self) -> None:
        """Learns which offsets there are to compare.

        :raises TopicAuthorizationFailedError: the user may not read
        """
        logs = (await self._ask_all(0, 0)).values()
        if not logs:
            return
        self._request.by_record = by_record = any(log.is_compacted for log in logs)
        self._request.stable_offset = min(log.last_stable_offset for log in logs)
        self._comparison = Comparison(by_record=by_record)
        self._offset = self.result.first_offset = min(log.log_start_offset for log in logs)
        self.result.end_offset = max(log.last_stable_offset if by_record else log.high_watermark for log in logs)
        self.size_bytes = max(log.size_bytes for log in logs)

    async def step(self) -> bool:
        """Compares the next span. Returns False when the walk is over."""
        first = self._offset
        end = self.result.end_offset
        if first >= end or not self._replicas:
            await self._check_suspects()
            return False
        with_entries = self._differed or self._comparison.suspect_keys > 0
        spans = await self._read(first, end, with_entries)
        if not self._request.by_record and any(span.is_compacted for span in spans.values()):
            await self.begin()  # the topic's cleanup.policy has just been changed
            return True
        read = {(span.next_offset, span.digest) for span in spans.values() if span.state == SPAN_READ}
        self._differed = len(read) > 1
        if self._differed and not with_entries:
            return True  # the same span again, with its entries
        self._offset = min((span.next_offset for span in spans.values()), default=end)
        self._compare(spans, first)
        if self._comparison.suspect_keys > SUSPECT_KEYS_MAX:
            reason = "their compaction is too far apart; try again later"
            self.result.add(Finding("not_compared", tuple(self._replicas), reason=reason))
            self._replicas.clear()
        return True

    def _compare(self, spans: Responses, first: int) -> None:
        end = self._offset
        for broker, span in spans.items():
            if span.state == SPAN_DAMAGED:
                self.result.add(Finding("damaged", (broker,), first, span.next_offset))
            elif span.state == SPAN_NOT_COMMITTED:
                self.result.add(Finding("behind", (broker,), first, end))
        entries = {
            broker: [entry for entry in span.entries if entry.last_offset < end]
            for broker, span in spans.items()
            if span.state == SPAN_READ
        }
        for finding in self._comparison.compare(entries):
            self.result.add(finding)

    async def _read(self, first: int, end: int, with_entries: bool) -> Responses:
        """Asks all replicas, and gives those that cannot read the span yet some time."""
        spans = await self._ask_all(first, end, with_entries)
        deadline = asyncio.get_running_loop().time() + WAIT_S_MAX

        async def wait_for(broker: int, span: DigestReplicaResponse) -> DigestReplicaResponse:
            while self._may_soon_read(broker, span):
                if asyncio.get_running_loop().time() >= deadline:
                    self._waited_in_vain.add(broker)
                    break
                await asyncio.sleep(_POLL_S)
                if (again := await self._ask_one(broker, first, end, with_entries)) is None:
                    break
                span = again
            return span

        last = await run_together(*(wait_for(broker, span) for broker, span in spans.items()))
        return {broker: span for broker, span in zip(spans, last, strict=True) if broker in self._replicas}

    def _may_soon_read(self, broker: int, span: DigestReplicaResponse) -> bool:
        if broker in self._waited_in_vain:
            return False
        if span.state == SPAN_DAMAGED:
            return len(self._replicas) > 1
        return span.state == SPAN_NOT_COMMITTED and broker in self._in_sync

    async def _check_suspects(self) -> None:
        """Reports the records that a replica lacks, unless they were replaced or deleted while the walk went on."""
        if not self._comparison.suspect_keys or not self._replicas:
            return
        for broker, log in (await self._ask_all(0, 0)).items():
            offset = self.result.end_offset
            while offset < log.last_stable_offset and self._comparison.suspect_keys:
                if (span := await self._ask_one(broker, offset, log.last_stable_offset, True)) is None:
                    break
                self._comparison.later(span.entries)
                offset = span.next_offset
        known: dict[int, tuple[int, set[int]]] = {}  # by broker: the end of the span last read, and its offsets
        finding = None
        previous = None
        for suspect in self._comparison.suspects():
            holder = suspect.holders[0]
            if holder in self._replicas and suspect.offset >= known.get(holder, (0,))[0]:
                span = await self._ask_one(holder, suspect.offset, self.result.end_offset, True)
                if span is not None:
                    known[holder] = span.next_offset, {entry.last_offset for entry in span.entries}
            if holder in known and suspect.offset in known[holder][1]:
                # Compacted offsets have gaps, so records that the same replicas lack are reported as one range.
                first = finding.end_offset if finding and previous == suspect[1:] else suspect.offset
                finding = Finding("lacking", suspect.lacking, first, suspect.offset + 1, suspect.holders)
                previous = suspect[1:]
                self.result.add(finding)

    async def _ask_all(self, first: int, end: int, with_entries: bool = False) -> Responses:
        brokers = tuple(self._replicas)
        responses = await run_together(*(self._ask_one(broker, first, end, with_entries) for broker in brokers))
        return {broker: response for broker, response in zip(brokers, responses, strict=True) if response is not None}

    async def _ask_one(self, broker: int, first: int, end: int, with_entries: bool) -> DigestReplicaResponse | None:
        """Returns None if the replica cannot answer. It is not asked again then."""
        request = DigestReplicaRequest(first_offset=first, end_offset=end, with_entries=with_entries)
        request.MergeFrom(self._request)
        try:
            response = await self._ask(broker, request)
            if response.error_code:
                raise error_for(response.error_code, response.error_message)
            if first < end and not first < response.next_offset <= end:
                raise KafkaError("its log has changed under the read")
        except TopicAuthorizationFailedError:
            raise
        except KafkaError as error:
            self._replicas.remove(broker)
            self.result.add(Finding("not_compared", (broker,), reason=str(error)))
            return None
        self.result.read_bytes += response.read_bytes
        self._note_repair(broker, first, response)
        return response

    def _note_repair(self, broker: int, first: int, span: DigestReplicaResponse) -> None:
        """Tracks the damage of a replica, which counts as repaired when its offsets can be read."""
        if span.state == SPAN_READ and broker in self._damage and first <= self._damage[broker][0] < span.next_offset:
            self.result.add(Finding("repaired", (broker,), *self._damage.pop(broker)))
        if span.state == SPAN_DAMAGED:
            self._damage[broker] = first, span.next_offset
        elif span.damage_end_offset:
            self._damage[broker] = span.next_offset, span.damage_end_offset
