"""Makes restore points: consistent states of the whole cluster in its bucket, which `klamm restore` brings back.

The active broker with the lowest id makes them. For each restore point, it

    1. takes its current metadata, and has all leaders note the offsets of their partitions in one *cut* (`../cuts/`)
    2. claims the restore point's number from the controllers, which fails if anybody has claimed one since step 1
    3. checks that no partition has a new leader, which proves that every end offset came from the real leader
    4. has the leaders upload *tails* with the records that the bucket lacks, and then uploads the restore point

A restore point reuses the tails of the previous one if this broker has made both, and nobody has claimed a number
between them. Otherwise, and once an hour, it is *full*: its own tails have everything that the partitions' objects
lack. So a restore point never needs an old object that the previous one no longer needed. That is why a broker can
safely delete what its last confirmed restore point does not need, even if it was paused or is no longer the one that
makes them (`sweep.py`).

If an attempt fails because of a partition, the next attempt continues without it (`holding_back.py`).
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from random import Random
from textwrap import shorten
from typing import Final, NamedTuple

from ...base.backoff import Backoff
from ...cluster.image import MetadataImage
from ...cluster.topic_names import OFFSETS_TOPIC
from ...node.problems import Finding
from ...node.process.time_slice import TimeSlice
from ...proto.command_pb2 import ClaimRoundCommand, Command
from ...proto.errors import ErrorCode, KafkaError
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ...proto.identifiers import BrokerEpoch, BrokerId
from ...proto.rounds_pb2 import Round, RoundPartition, RoundRequest, RoundResponse, TiedPartitions
from ..bucket.bucket import Bucket
from ..bucket.config import BucketConfig
from ..bucket.round_objects import (
    RESTORE_POINTS,
    RestorePointName,
    decode,
    decode_tail,
    encode,
    image_of,
    remove_secret,
    restore_point_names,
    restore_point_of_tail,
)
from ..bucket.store import BucketError, UnreadableObjectError
from ..cuts.leader import WAIT_MS, RestorePointError
from ..cuts.maker import CutMaker, changed, leaderless, leaders_of
from ..membership.metadata_follower import MetadataFollower
from ..peers.links import Links
from ..replication.partitions import Partitions
from ..replication.problems import ProblemKind
from ..replication.streams.command_sender import Submit
from ..transactions.marker_writer import TRANSACTIONS_TOPIC
from .cuts import Cuts, put_checked, put_tails
from .holding_back import (
    EarlierRestorePoint,
    delay_ties,
    entries_of,
    held_back_pieces,
    names_in,
    older_logs_first,
    queue_followers,
    repeat_held_back,
    topic_of,
    with_tied,
)
from .inventory import Inventory

logger = logging.getLogger(__name__)

BEHIND_MS: Final = 30_000
"""A restore point that is this late is reported as a problem."""
FULL_EVERY_MS: Final = 3_600_000
IDLE_EVERY_MS: Final = 86_400_000
"""How often an idle cluster makes a restore point, so that `klamm restore --check` can tell it from a dead one."""
_FULL_AGAIN_INTERVALS: Final = 6
_RETRY_MS: Final = 250
_RETRY_MS_MAX: Final = 4_000
_PUT_MS_MAX: Final = 300_000
_NEVER_HELD_BACK: Final = (TRANSACTIONS_TOPIC, "_schemas")
"""These are never held back, because any topic may need the outcome of a transaction or the schema of a record."""


class LastRestorePoint(NamedTuple):
    """A restore point that this broker has uploaded and read back."""

    name: RestorePointName
    image: MetadataImage
    state: Round  # its content, without the metadata records
    full_ms: int  # its wall time if it is full, otherwise that of the last full one
    offsets_sum: int

    @property
    def keys(self) -> set[str]:
        """Its own key, and those of its tails."""
        return {self.name.key, *(tail.key for tail in self.state.tails)}


class _Ties(NamedTuple):
    """The dependencies between partitions, which decide what else is held back with a partition that fails."""

    earlier: EarlierRestorePoint
    sets: list[TiedPartitions]
    followers: dict[str, set[str]]  # by topic


class RestorePoints:
    """Makes restore points while this broker is the active broker with the lowest id.

    Call `run` in the background, and `check` periodically.
    """

    def __init__(
        self,
        bucket: Bucket,
        config: BucketConfig,
        *,
        cuts: Cuts,
        inventory: Inventory,
        links: Links,
        partitions: Partitions,
        metadata: MetadataFollower,
        broker_epoch: Callable[[], BrokerEpoch],
        submit: Submit,
    ) -> None:
        self._bucket = bucket
        self._config = config
        self._cuts = cuts
        self._inventory = inventory
        self._links = links
        self._cut_maker = CutMaker(links, metadata, lambda step: ForwardedRequest(round=step))
        self._partitions = partitions
        self._clock = partitions.clock
        self._metadata = metadata
        self._broker_epoch = broker_epoch
        self._submit = submit
        self._lock = asyncio.Lock()
        # The number that this broker claimed last. If the metadata have a different one, another broker has claimed a
        # number since, and `last` cannot be continued.
        self._claimed = -1
        self._abandoned: set[int] = set()  # the numbers that this broker has claimed for attempts that then failed
        # No full restore point is due before this monotonic time. It is set after full ones have failed.
        self._full_from_ms = 0
        # When the bucket last had everything, or else when this broker took over the restore points.
        self._current_since_ms = self._clock.monotonic_ms()
        self._error = ""
        self._damage = ""  # why the last restore point is incomplete
        self._confirmed: RestorePointName | None = None
        self._has_made_restore_point = False
        self.last: LastRestorePoint | None = None
        self.current_ms: int | None = None
        """The wall time at which the bucket was last found to have everything.

        That is the time of a restore point, or a later time while the cluster is idle. It is None if another broker
        makes the restore points, and while the last one is incomplete.
        """

    @property
    def is_in_charge(self) -> bool:
        return _maker(self._metadata.image) == self._partitions.broker_id

    @property
    def _owes_first_restore_point(self) -> bool:
        """True if this broker makes the restore points, or soon will, and has not made one yet.

        It is already true before the broker is active. Otherwise the status would be healthy for a moment in between.
        """
        maker = _maker(self._metadata.image)
        is_next = maker is None or maker >= self._partitions.broker_id
        return is_next and not self._has_made_restore_point and not self._bucket.is_replaced

    @property
    def _held_back(self) -> list[TiedPartitions]:
        return [] if self.last is None else list(self.last.state.held_back)

    async def run(self) -> None:
        backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX)
        while True:
            began_ms = self._clock.monotonic_ms()
            pause_ms: float = _RETRY_MS
            if self.is_in_charge:
                try:
                    await self._make_if_due()
                    backoff.reset()
                    pause_ms = began_ms + self._config.backup_interval_ms - self._clock.monotonic_ms()
                except KafkaError:
                    pause_ms = backoff.next_ms()
            await asyncio.sleep(pause_ms / 1000)

    async def close(self) -> None:
        await self._links.close()

    async def back_up(self, timeout_ms: int) -> None:
        """Returns once a restore point has all that was committed before the call. Any broker may call it.

        :raises KafkaError: this attempt has failed, for example because a leader has changed.
        """
        if (maker := _maker(self._metadata.image)) is None:
            raise RestorePointError("no broker is active")
        request = RoundRequest(step=RoundRequest.BACK_UP, round=self._metadata.image.end_offset)
        await self._cut_maker.ask(maker, request, timeout_ms)

    async def handle(self, request: ForwardedRequest, _: object) -> ForwardedResponse:
        if request.round.step != RoundRequest.BACK_UP:
            response = await self._cuts.take_step(request.round)
            if request.round.step == RoundRequest.PREPARE:
                response.damage = self._inventory.damage_in_restore_point(request.round.round)
            return ForwardedResponse(round=response)
        if not await self._metadata.wait_for(request.round.round, WAIT_MS):
            raise RestorePointError("its metadata are behind")
        await self._make_if_due()
        if self._held_back:
            raise RestorePointError(self._held_back[0].reason)
        return ForwardedResponse()

    async def confirmed_last(self) -> LastRestorePoint | None:
        """Returns the last restore point, or None if another broker may have claimed a number before it was uploaded.

        That broker may have missed this restore point, and taken held-back partitions from an older one. The sweep must
        then not delete the older one.

        :raises KafkaError: the controllers have not confirmed it.
        """
        async with self._lock:
            if self.last is not None and self.last.name != self._confirmed:
                image = self._metadata.image
                if image.restore_point_number != self._claimed:
                    return None
                await self._claim(image)
                self._confirmed = self.last.name
            return self.last

    async def scrub(self, random: Random) -> None:
        """Checks the last restore point and one of its tails. If one is lost, the next restore point is full."""
        async with self._lock:
            if self.is_in_charge and (last := self.last) is not None:
                try:
                    decode(Round, last.name.key, await self._bucket.get(last.name.key))
                    for tail in random.sample(list(last.state.tails), min(1, len(last.state.tails))):
                        decode_tail(tail, await self._bucket.get(tail.key))
                except UnreadableObjectError as error:
                    self._give_up_last(str(error))
                except BucketError:  # the check of the bucket reports that
                    return

    async def check_listing(self) -> None:
        """Checks that the bucket lists the last restore point and all its tails. If not, the next one is full.

        :raises BucketError: try again.
        """
        if not self.is_in_charge or self.last is None:
            return
        # A listing can take long, so restore points go on. The newer ones may still need a tail that is missing.
        missing = self.last.keys
        async for listed in self._bucket.list(self._bucket.prefix + RESTORE_POINTS):
            missing.discard(listed.key)
        async with self._lock:
            missing &= set() if self.last is None else self.last.keys
            # If another broker has claimed a number since, it may have swept them.
            if missing and self._metadata.image.restore_point_number == self._claimed:
                self._give_up_last(f"{min(missing)} is missing")

    def _give_up_last(self, reason: str) -> None:
        logger.error("restore_point_unreadable error=%s", reason)
        self.last = None
        self._note_damage(reason)

    def _note_damage(self, damage: str) -> None:
        """Marks the backup as incomplete, until a restore point is made for which no leader reports damage."""
        if damage:
            self._damage = damage
            self.current_ms = None

    def check(self) -> Iterator[Finding]:
        """Finds whether the backup is incomplete or late."""
        now_ms = self._clock.monotonic_ms()
        self._note_damage(self._inventory.damage)
        if not self.is_in_charge or self._bucket.is_replaced:
            self._current_since_ms = now_ms
            self._damage = ""
            self.current_ms = None
        if self._damage or self._owes_first_restore_point:
            reason = self._damage[:250] or "this broker has not made its first one yet"
            message = f"The bucket has no complete backup of the current state ({reason})."
            if self._error:
                message += f" The last attempt to make one has failed ({self._error[:200]})."
            yield Finding(ProblemKind.BACKUP_BEHIND, message)
            return
        if now_ms - self._current_since_ms < self._config.backup_interval_ms + BEHIND_MS:
            return
        reason = self._error[:250] or "the bucket is slow"
        message = f"The cluster is not being backed up ({reason}). A restore would lose all that was written since."
        if self._held_back and not self._error:
            names = sorted(names_in(self._held_back))
            reasons = "; ".join(tied.reason for tied in self._held_back)
            message = (
                f"The backup of {len(names)} partitions is held back ({reasons[:200]}). All others are backed up. "
                f"A restore would lose the newest records of {shorten(', '.join(names), 150)}."
            )
        yield Finding(ProblemKind.BACKUP_BEHIND, message)

    # --- one restore point -----------------------------------------------------------------------------------

    async def _make_if_due(self) -> None:
        async with self._lock:
            began_ms = self._clock.monotonic_ms()
            try:
                # This also ensures that the metadata in the restore point name this cluster's marker in the bucket.
                await self._bucket.require_own()
                time_ms, self._damage = await self._make(self._metadata.image)
            except KafkaError as error:
                if not self._error:
                    logger.info("restore_point_failed error=%s", error)
                self._error = str(error)
                raise
            self._error = ""
            self._has_made_restore_point = True
            assert self.last is not None
            held_since = [entry.held_since_ms for entry in self.last.state.partitions if entry.held_since_ms]
            if held_since:
                self.current_ms = max(self.current_ms or 0, min(held_since))
            else:
                self.current_ms = time_ms
                self._current_since_ms = began_ms
            self._note_damage(self._damage or self._inventory.damage)

    async def _make(self, image: MetadataImage) -> tuple[int, str]:
        """Makes a restore point if one is needed. Returns the wall time of the bucket's state, and any damage in it."""
        leaders = leaders_of(image)
        now_ms = self._clock.wall_ms()
        last = self.last if image.restore_point_number == self._claimed else None
        is_full = last is None or self._is_full_due(last, now_ms)
        request = self._cut_maker.new_request(image)
        # An obstacle is a partition that cannot be backed up now. Most are gone after a moment, and a second attempt is
        # cheaper than holding the partition back.
        request.may_hold_back = bool(self._error or self._held_back)
        obstacles = list(leaderless(image))
        _check_obstacles(obstacles, request)
        prepared = await self._cut_maker.ask_all(leaders, request, RoundRequest.PREPARE)
        damage = next((response.damage for response in prepared if response.damage), "")
        self._note_damage(damage)
        obstacles += [tied for response in prepared for tied in response.obstacles]
        _check_obstacles(obstacles, request)
        # An idle cluster makes only one restore point a day. Its last one must be full, because only those are kept.
        is_unchanged = last is not None and last.offsets_sum == _offsets_sum(prepared) and _is_same(last.image, image)
        if (
            last is not None
            and is_unchanged
            and 0 <= now_ms - last.name.time_ms < IDLE_EVERY_MS
            and not (obstacles or self._held_back)
            and (last.name.is_full or not is_full)
        ):
            return now_ms, damage

        now_ms = await self._cut_maker.take(leaders, request, self._clock)
        await self._claim(image)
        obstacles += changed(image, self._metadata.image)
        _check_obstacles(obstacles, request)

        before = None if last is None or is_full else last.state
        state = Round(number=image.end_offset, time_ms=now_ms, topic_defaults=self._partitions.config.topic_defaults)
        with suppress(BucketError):  # a failed clean-up must not prevent the backup
            await self._delete_abandoned_tails()
        try:
            image, responses = await self._fill(state, image, before, request, obstacles)
        except KafkaError:
            self._abandoned.add(image.end_offset)
            # After repeated failures, put off the full restore point. One that continues the last needs to upload less.
            if is_full and self._error:
                pause_ms = _FULL_AGAIN_INTERVALS * self._config.backup_interval_ms
                self._full_from_ms = self._clock.monotonic_ms() + pause_ms
            raise

        name = RestorePointName(self._bucket.prefix.removesuffix("/"), state.number, now_ms, is_full)
        await self._put(name, state, image)
        full_ms = now_ms if last is None or is_full else last.full_ms
        self.last = LastRestorePoint(name, image, state, full_ms, _offsets_sum(responses))
        return now_ms, damage

    def _is_full_due(self, last: LastRestorePoint, now_ms: int) -> bool:
        interval_ms = min(FULL_EVERY_MS, self._config.backup_retention_ms)
        is_recent = 0 <= now_ms - last.full_ms < interval_ms
        return not is_recent and self._clock.monotonic_ms() >= self._full_from_ms

    async def _claim(self, image: MetadataImage) -> None:
        """Claims the restore point's number. Returns once this broker's metadata are newer than the cut."""
        claim = ClaimRoundCommand(
            broker_id=self._partitions.broker_id,
            broker_epoch=self._broker_epoch(),
            replaces=image.restore_point_number,
            number=image.end_offset,
        )
        response = await self._submit(Command(claim_round=claim))
        if response.error_code:
            raise RestorePointError(f"the controllers have answered {ErrorCode.of(response.error_code).name}")
        if image.restore_point_number != self._claimed:
            self.last = None
        self._claimed = image.end_offset
        if not await self._metadata.wait_for(response.metadata_end_offset, self._cut_maker.step_ms):
            raise RestorePointError("the metadata are behind")

    async def _delete_abandoned_tails(self) -> None:
        """Deletes the tails of restore points that have failed.

        They would otherwise pile up: while one broker keeps failing, the others upload new tails in every attempt, and
        no sweep runs.
        """
        if self._abandoned:
            keys = [listed.key async for listed in self._bucket.list(self._bucket.prefix + RESTORE_POINTS)]
            for key in keys:
                if restore_point_of_tail(key) in self._abandoned:
                    await self._bucket.delete(key)
            self._abandoned.clear()

    async def _fill(
        self,
        state: Round,
        image: MetadataImage,
        before: Round | None,
        cut: RoundRequest,
        obstacles: list[TiedPartitions],
    ) -> tuple[MetadataImage, list[RoundResponse]]:
        """Adds the partitions and their tails to a restore point. Returns its metadata, and the leaders' responses.

        :param before: the restore point that it continues; None for a full one
        """
        ties = await self._list_ties(image, cut, obstacles) if obstacles else None
        skipped = set() if ties is None else names_in(with_tied(obstacles, ties.sets, ties.followers))
        cut.step = RoundRequest.PUT_TAIL
        responses = await self._ask_leaders(image, before or Round(), cut, lambda _, name: name not in skipped)
        for response in responses:
            state.partitions.extend(response.partitions)
            obstacles = [*obstacles, *response.obstacles]

        if before is not None:
            state.tails.extend(before.tails)
        if obstacles:
            ties = ties or await self._list_ties(image, cut, obstacles)
            obstacles = older_logs_first(obstacles, ties.earlier.state)
            state.held_back.extend(with_tied(obstacles, ties.sets, ties.followers))
            _check_obstacles(state.held_back, cut)
            image = repeat_held_back(state, image, ties.earlier)
            if before is None:
                pieces = held_back_pieces(self._bucket, state, ties.earlier.state)
                state.tails.extend(await put_tails(self._bucket, state.number, pieces))
        # These come last, so that a restore has completed the held-back partitions before it meets newer pieces.
        for response in responses:
            state.tails.extend(response.tails)
        return image, responses

    async def _list_ties(self, image: MetadataImage, cut: RoundRequest, obstacles: list[TiedPartitions]) -> _Ties:
        """Finds the dependencies between partitions that have arisen since the previous restore point.

        :raises RestorePointError: they cannot be determined, so a restore point that holds back the partitions in
            `obstacles` might be inconsistent.
        """
        obstructed = names_in(obstacles)

        def stores_ties(topic: str, name: str) -> bool:
            return topic in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC) and name not in obstructed

        try:
            earlier = await self._earlier_restore_point(image)
            cut.step = RoundRequest.LIST_TIES
            responses = await self._ask_leaders(image, earlier.state, cut, stores_ties)
        except KafkaError as error:
            raise RestorePointError(f"{obstacles[0].reason}, and {error}") from error

        progress = [queue for response in responses for queue in response.progress]
        followers = queue_followers(progress, (earlier.image, image))
        ties = _Ties(earlier, [*earlier.state.held_back, *delay_ties(image)], followers)
        for response in responses:
            ties.sets.extend(response.commits)
        return ties

    async def _earlier_restore_point(self, image: MetadataImage) -> EarlierRestorePoint:
        """Returns the newest restore point. An older one will not do, because a sweep may be deleting its objects."""
        if self.last is not None:
            return EarlierRestorePoint(self.last.state, self.last.image)
        keys = [listed.key async for listed in self._bucket.list(self._bucket.prefix + RESTORE_POINTS)]
        for name in reversed(restore_point_names(keys)):
            if image.recovery.offset <= name.number < image.end_offset:
                state = decode(Round, name.key, await self._bucket.get(name.key))
                return EarlierRestorePoint(state, image_of(state))
        raise RestorePointError("there is no earlier restore point to take it from")

    async def _ask_leaders(
        self, image: MetadataImage, before: Round, request: RoundRequest, is_wanted: Callable[[str, str], bool]
    ) -> list[RoundResponse]:
        """Sends the request to each leader, with a task for each of its partitions that `is_wanted` selects."""
        entries = entries_of(before)
        requests = {broker_id: deepcopy(request) for broker_id in leaders_of(image)}
        time_slice = TimeSlice()
        for topic, partition in image.partitions():
            name = f"{topic.name}-{partition.partition}"
            if not is_wanted(topic.name, name):
                continue
            assert partition.leader is not None
            topic_id = partition.topic_id.bytes
            entry = entries.get((topic_id, partition.partition))
            record = image.remote_log(partition.topic_id_partition)
            requests[partition.leader].tasks.add(
                name=name,
                before=entry or RoundPartition(topic_id=topic_id, partition=partition.partition),
                objects_start=record.start_offset,
                objects_end=record.end_offset,
                objects_epoch=record.newest[-1].blocks[-1].leader_epoch if record.newest else -1,
                is_tiered=record.is_tiered,
            )
            await time_slice.pause()
        return await self._cut_maker.ask_each(requests, _PUT_MS_MAX)

    async def _put(self, name: RestorePointName, state: Round, image: MetadataImage) -> None:
        whole = Round()
        time_slice = TimeSlice()
        whole.CopyFrom(state)
        for record in image.to_records():
            remove_secret(record)
            whole.records.append(record)
            await time_slice.pause()
        await put_checked(self._bucket, name.key, await asyncio.to_thread(encode, whole))


def _maker(image: MetadataImage) -> BrokerId | None:
    return min(filter(image.is_active, image.brokers), default=None)


def _check_obstacles(obstacles: Iterable[TiedPartitions], request: RoundRequest) -> None:
    """Checks that this attempt may hold back the partitions in `obstacles` and continue without them.

    :raises RestorePointError: it may not.
    """
    for tied in obstacles:
        if not request.may_hold_back:
            raise RestorePointError(tied.reason)
        for name in tied.names:
            if topic_of(name) in _NEVER_HELD_BACK:
                raise RestorePointError(f"{tied.reason}, and any topic may depend on {name}")


def _is_same(image: MetadataImage, other: MetadataImage) -> bool:
    """Returns True if nothing has changed between the two images, except for claims of restore points."""
    return replace(image, end_offset=other.end_offset, restore_point_number=other.restore_point_number) == other


def _offsets_sum(responses: Iterable[RoundResponse]) -> int:
    return sum(response.offsets_sum for response in responses)
