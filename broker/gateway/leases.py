"""Serves a member's share session at the partition leader, and delivers plain records instead of batches."""

import asyncio
import logging
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from ...node.process.bounded_log import BoundedLog
from ...node.process.time_slice import TimeSlice
from ...proto.errors import ErrorCode, InvalidRecordError, ShareSessionNotFoundError, error_for
from ...proto.forwarding_pb2 import ForwardedAcknowledgement, ForwardedPartition, ForwardedRequest, ForwardedResponse
from ...proto.identifiers import BrokerId, TopicIdPartition, topic_id_of
from ...proto.records.batch import batches
from ...proto.records.visibility import is_for_readers
from ...proto.records_pb2 import Job, Record
from ..peers.decoding import IndexedBatch
from ..peers.forwarder import Forwarder
from ..peers.leader import RECORD_OVERHEAD_BYTES, requester_of
from ..peers.service import Held
from ..shares.delivery import Acknowledgement, AcknowledgeType, AcquiredRange, Acquisition, Claim, FetchLimits
from .job_claim import CLAIM_BYTES, decode_claim, encode_claim
from .job_runs import JobRun, runs_of

if TYPE_CHECKING:
    from ...cluster.group_settings import GroupSettings
    from ..shares.partition_manager import SharePartitionManager
    from ..shares.share_member import ShareMember

_log: Final = BoundedLog(logging.getLogger(__name__))

_REFUSALS: Final = (ErrorCode.INVALID_RECORD_STATE, ErrorCode.INVALID_REQUEST)
"""With these errors, one bad acknowledgement fails all others of its partition, and none is applied."""


class Leases:
    """One per broker. Its public methods are handlers of `ForwardingService`."""

    def __init__(self, share_manager: SharePartitionManager, forwarder: Forwarder) -> None:
        self._share_manager = share_manager
        self._forwarder = forwarder

    async def open_session(self, request: ForwardedRequest, held: Held) -> ForwardedResponse:
        asked = request.open_session
        if asked.session_id not in held:
            held[asked.session_id] = self._open(asked)
        lease = _lease(held, asked.session_id)
        lease.member.requester = requester_of(request)
        lease.set_partitions(asked.partitions)
        lease.claim(asked)
        return ForwardedResponse()

    def _open(self, asked: ForwardedRequest.OpenSession) -> _Lease:
        """Takes the place of the member's earlier session, and keeps those of its locks that the client has."""
        known = self._share_manager.member(asked.group_id, asked.member_id)
        if known is not None and isinstance(known.gateway, _Lease):
            return known.gateway.successor(asked)
        member = self._share_manager.open(asked.group_id, asked.member_id, asked.user)
        if isinstance(member, ErrorCode):
            raise error_for(member)
        return _Lease(member, self._forwarder, asked)

    async def take(self, request: ForwardedRequest, held: Held) -> ForwardedResponse:
        return await _lease(held, request.take.session_id).take(request.take)

    async def acknowledge(self, request: ForwardedRequest, held: Held) -> ForwardedResponse:
        asked = request.acknowledge
        return ForwardedResponse(error_codes=await _lease(held, asked.session_id).acknowledge(asked.acknowledgements))

    async def close_session(self, request: ForwardedRequest, held: Held) -> ForwardedResponse:
        if isinstance(lease := held.pop(request.close_session, None), _Lease):
            try:
                if request.lost_take and lease.member.gateway is lease:
                    await lease.take_back(request.lost_take)
            finally:
                if request.is_interrupted:
                    lease.close()
                else:
                    lease.end()
        return ForwardedResponse()


def _lease(held: Held, session_id: str) -> _Lease:
    lease = held.get(session_id)
    if not isinstance(lease, _Lease) or lease.member.is_closed or lease.member.gateway is not lease:
        raise ShareSessionNotFoundError
    return lease


class _Lease:
    def __init__(self, member: ShareMember, forwarder: Forwarder, asked: ForwardedRequest.OpenSession) -> None:
        member.gateway = self
        self.member: Final = member
        self._broker_id = BrokerId(asked.broker_id)
        self._generation = asked.generation
        self._renews_locks = asked.renews_locks
        self._is_interrupted = False
        self._forwarder = forwarder
        self._topics: dict[TopicIdPartition, str] = {}
        self._partitions: dict[tuple[str, int], TopicIdPartition] = {}
        self._taking = asyncio.Lock()
        self._last_take = 0
        self._last_jobs: list[Acquisition] = []  # without their batches

    @property
    def has_moved(self) -> bool:
        """True if the gateway has seen other leaders for all partitions of the session."""
        return not self._topics

    def is_reachable(self) -> bool:
        broker = self._forwarder.image().brokers.get(self._broker_id)
        return not self._is_interrupted and broker is not None and broker.active

    def renews_locks(self) -> bool:
        return self._renews_locks and not self._is_interrupted

    def close(self) -> None:
        """Marks the session as interrupted by the cluster, and schedules its end.

        A client that can resume it has the time of one lock for that. If all its partitions have moved, this broker has
        that time to learn of it, and must not deliver their jobs again before.
        """
        self._is_interrupted = True
        keeps_locks = self._generation > 0 or self.has_moved
        asyncio.get_running_loop().call_later(self.member.lock_duration_ms / 1000 if keeps_locks else 0, self.end)

    def end(self) -> None:
        if self.member.gateway is self:
            self.member.close()

    def successor(self, asked: ForwardedRequest.OpenSession) -> _Lease:
        if asked.generation < self._generation:  # from a broker that was paused, and that the client has left
            raise ShareSessionNotFoundError
        lease = _Lease(self.member, self._forwarder, asked)
        kept = defaultdict(set)
        lease._topics = self._topics
        for record in asked.kept:
            kept[record.topic, record.partition].add(record.offset)
        kept_by_name = {_name_of(wanted): kept[wanted.topic, wanted.partition] for wanted in asked.partitions}
        self.member.keep_only(kept_by_name)
        return lease

    def set_partitions(self, partitions: Sequence[ForwardedPartition]) -> None:
        before = self._topics
        self._topics = {_name_of(partition): partition.topic for partition in partitions}
        self._partitions = {(topic, name.partition): name for name, topic in self._topics.items()}
        self.member.stop_fetching([name for name in before if name not in self._topics])
        self.member.change_partitions(self._topics, ())

    def claim(self, asked: ForwardedRequest.OpenSession) -> None:
        """Claims the jobs that the client has. The gateway has checked its permissions for the session's partitions."""
        claims: defaultdict[TopicIdPartition, list[Claim]] = defaultdict(list)
        for record in asked.kept:
            name = self._partitions.get((record.topic, record.partition))
            if name is not None and (claim := decode_claim(record.claim, name.topic_id.bytes, record.offset)):
                claims[name].append(claim)
        for partition in asked.partitions:
            if (name := _name_of(partition)) in claims:
                self.member.claim(name, partition.leader_epoch, claims[name])

    async def take(self, asked: ForwardedRequest.Take) -> ForwardedResponse:
        limits = FetchLimits(asked.max_records, True, asked.max_bytes, 1, asked.max_wait_ms)
        async with self._taking:
            self._last_take = asked.number
            self._last_jobs = []
            acquisitions = await self.member.acquire(limits)
            jobs = _Jobs(asked, self.member.settings)
            try:
                unsent = await self._decode_all(acquisitions, jobs)
            except asyncio.CancelledError:
                self.member.give_back(acquisitions)
                raise
            if unsent:  # it must begin before `take_back` goes on
                self._forwarder.links.spawn(self.member.acknowledge(unsent))
        for warning in jobs.response.warnings:
            _log.warning("job_not_decoded group=%r problem=%r", self.member.group_id, warning)
        return jobs.response

    async def take_back(self, number: int) -> None:
        """Gives back the jobs of a `take` that have reached nobody, so that their delivery does not count.

        It may still be running.
        """
        self.member.end_wait()
        async with self._taking:
            if number == self._last_take:
                self.member.give_back(self._last_jobs)

    async def _decode_all(
        self, acquisitions: Sequence[Acquisition], jobs: _Jobs
    ) -> dict[TopicIdPartition, list[Acknowledgement]]:
        unsent = {}
        sent = []
        for acquisition in acquisitions:
            topic = self._topics.get(acquisition.partition)
            if topic is None:  # removed in the meantime
                self.member.give_back([acquisition])
                continue
            if acquisition.error:
                jobs.response.failures.add(
                    topic=topic, partition=acquisition.partition.partition, error_code=acquisition.error
                )
                continue
            if others := await self._decode(topic, acquisition, jobs):
                unsent[acquisition.partition] = others
            sent.append(acquisition._replace(batches=b"", ranges=tuple(_without(acquisition.ranges, others))))
        self._last_jobs = sent
        return unsent

    async def _decode(self, topic: str, acquisition: Acquisition, jobs: _Jobs) -> list[Acknowledgement]:
        """Adds the jobs of one partition. Returns what becomes of the acquired offsets that are not among them."""
        jobs.begin(topic, acquisition.partition.partition)
        topic_id = acquisition.partition.topic_id.bytes
        for position, header in batches(acquisition.batches):
            ranges = [
                AcquiredRange(max(first, header.base_offset), min(last, header.last_offset), count)
                for first, last, count in acquisition.ranges
                if first <= header.last_offset and last >= header.base_offset
            ]
            batch = None
            has_jobs = is_for_readers(header, with_retries=True)
            if ranges and has_jobs and not jobs.is_full:
                batch = await self._forwarder.batches.get(topic, jobs.partition, acquisition.batches, position, header)
            for acquired in ranges:
                if batch is None:
                    kind = AcknowledgeType.RETURN if has_jobs else AcknowledgeType.GAP
                    jobs.unsent.append(Acknowledgement(acquired.first_offset, acquired.last_offset, kind))
                else:
                    claim = encode_claim(topic_id, header.partition_leader_epoch, acquired.delivery_count)
                    await jobs.add(batch, acquired, claim)
        return jobs.unsent

    async def acknowledge(self, asked: Sequence[ForwardedAcknowledgement]) -> list[ErrorCode]:
        """Acknowledges jobs, and returns an error code for each.

        Neighboring jobs are acknowledged together. A job whose lock has ended does not fail the others.
        """
        errors = [ErrorCode.NONE] * len(asked)
        checked = self._checked(runs_of(asked), errors)
        together = defaultdict(list)
        for name, run in checked:
            if not run.acknowledgement.delay_ms:  # a delay may fail alone, so it is sent alone
                together[name].append(run.acknowledgement)
        partition_errors = await self.member.acknowledge(together)

        alone = []
        for name, run in checked:
            is_one_of_several = len(run.places) > 1 or len(together[name]) > 1
            if run.acknowledgement.delay_ms or (is_one_of_several and partition_errors[name] in _REFUSALS):
                alone += [(name, single) for single in run.singles()]
            elif error := partition_errors[name]:
                self._note_error(name, run, error, errors)
        if alone:
            attempts = [self.member.acknowledge({name: [run.acknowledgement]}) for name, run in alone]
            for (name, run), outcome in zip(alone, await asyncio.gather(*attempts), strict=True):
                self._note_error(name, run, outcome[name], errors)
        return errors

    def _checked(self, runs: Sequence[JobRun], errors: list[ErrorCode]) -> list[tuple[TopicIdPartition, JobRun]]:
        """Returns the runs that may be applied, with their partitions. The other jobs get their entries in `errors`."""
        checked = []
        for run in runs:
            target = self._partition_for(run)
            if not isinstance(target, ErrorCode):
                checked.append((target, run))
            elif len(run.places) > 1:
                checked += self._checked(run.singles(), errors)
            else:
                errors[run.places[0]] = target
        return checked

    def _note_error(self, name: TopicIdPartition, run: JobRun, error: ErrorCode, errors: list[ErrorCode]) -> None:
        if error is ErrorCode.INVALID_RECORD_STATE and self.member.may_have_moved(name):
            error = ErrorCode.NOT_LEADER_OR_FOLLOWER
        for place in run.places:
            errors[place] = error

    def _partition_for(self, run: JobRun) -> TopicIdPartition | ErrorCode:
        """Returns the partition of a run, or an error if any of its jobs must be refused.

        After NOT_LEADER_OR_FOLLOWER, the gateway sends the acknowledgement again.
        """
        name = self._partitions.get((run.topic, run.partition))
        first_offset, last_offset = run.acknowledgement[:2]
        if name is None or self.member.is_claiming(name, first_offset, last_offset):
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        if self.member.has_passed(name, first_offset) or self._is_stale(name, run):
            return ErrorCode.INVALID_RECORD_STATE
        return name

    def _is_stale(self, name: TopicIdPartition, run: JobRun) -> bool:
        """Returns True if an acknowledgement is for an earlier delivery. The next may be on its way to the gateway."""
        if not run.claim:  # a client may resume a job without its claim
            return False
        first_offset, last_offset = run.acknowledgement[:2]
        claim = decode_claim(run.claim, name.topic_id.bytes, first_offset)
        return claim is None or self.member.is_stale(name, claim, last_offset)


def _name_of(partition: ForwardedPartition) -> TopicIdPartition:
    return TopicIdPartition(topic_id_of(partition.topic_id), partition.partition)


def _without(ranges: Sequence[AcquiredRange], holes: Sequence[Acknowledgement]) -> Iterator[AcquiredRange]:
    """Yields the ranges without the holes. Both ascend, and each hole lies within one range."""
    left = deque(holes)
    for first, last, count in ranges:
        offset = first
        while left and left[0].first_offset <= last:
            hole = left.popleft()
            if offset < hole.first_offset:
                yield AcquiredRange(offset, hole.first_offset - 1, count)
            offset = hole.last_offset + 1
        if offset <= last:
            yield AcquiredRange(offset, last, count)


class _Jobs:
    """A response that is being filled. Compressed records may be far larger than the batches that were acquired."""

    def __init__(self, asked: ForwardedRequest.Take, settings: GroupSettings) -> None:
        self._bytes_left = asked.max_bytes
        self._record_bytes_max = asked.record_bytes_max
        self._lock_duration_ms = settings.share_record_lock_duration_ms
        self._count_limit = settings.share_delivery_count_limit
        self._time_slice = TimeSlice(has_records=True)
        self._topic = ""
        self.partition = 0
        self.response: Final = ForwardedResponse()
        self._jobs = self.response.jobs
        self.unsent: list[Acknowledgement] = []

    @property
    def is_full(self) -> bool:
        return bool(self.response.too_large_bytes or (self._bytes_left <= 0 and self._jobs))

    def begin(self, topic: str, partition: int) -> None:
        self._topic = topic
        self.partition = partition
        self.unsent = []

    async def add(self, batch: IndexedBatch, acquired: AcquiredRange, claim: bytes) -> None:
        next_offset, last_offset, delivery_count = acquired
        if batch.problem:
            self._undecodable(next_offset, last_offset, batch.problem)
            return
        template = self._template(delivery_count, claim)
        overhead_bytes = len(self._topic) + RECORD_OVERHEAD_BYTES + CLAIM_BYTES
        for place in batch.places(next_offset, last_offset):
            size_bytes = batch.size_at(place)
            if 0 < self._record_bytes_max < size_bytes and not self.is_full:
                self.response.too_large_bytes = size_bytes
            if self.is_full:
                self.unsent.append(Acknowledgement(next_offset, last_offset, AcknowledgeType.RETURN))
                return
            offset = batch.offset_at(place)
            if next_offset < offset:
                self.unsent.append(Acknowledgement(next_offset, offset - 1, AcknowledgeType.GAP))
            next_offset = offset + 1
            self._bytes_left -= size_bytes + overhead_bytes
            self._add_one(batch, place, template)
            if self._time_slice.is_over():
                await self._time_slice.end()
        if next_offset <= last_offset:
            self.unsent.append(Acknowledgement(next_offset, last_offset, AcknowledgeType.GAP))

    def _template(self, delivery_count: int, claim: bytes) -> bytes:
        """Returns the fields that the jobs of a run share. Parsing them is quicker than setting each one."""
        job = Job(
            record=Record(topic=self._topic, partition=self.partition),
            delivery_count=delivery_count,
            lock_duration_ms=self._lock_duration_ms,
            is_last_attempt=delivery_count >= self._count_limit,
            claim=claim,
        )
        return job.SerializeToString()

    def _add_one(self, batch: IndexedBatch, place: int, template: bytes) -> None:
        job = self._jobs.add()
        job.MergeFromString(template)
        try:
            batch.decode(place, job.record)
        except InvalidRecordError as error:
            del self._jobs[-1]
            self._undecodable(batch.offset_at(place), batch.offset_at(place), str(error))

    def _undecodable(self, first_offset: int, last_offset: int, problem: str) -> None:
        """Reports a batch that cannot be decoded.

        It counts as a failed attempt: another client may be able to decode it, and the attempts have a limit.
        """
        place = f"offsets {first_offset} to {last_offset} of {self._topic}-{self.partition}"
        self.response.warnings.append(f"{place} cannot be decoded, which counts as a failed attempt: {problem}")
        reason = f"it cannot be decoded: {problem}"
        self.unsent.append(Acknowledgement(first_offset, last_offset, AcknowledgeType.RELEASE, reason))
