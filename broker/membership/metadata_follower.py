"""Follows the metadata log: replays its records into immutable images, and has the broker apply them.

Two tasks share the work. One reads a controller's stream and replays its records. That is the active controller, or a
standby while the active one does not answer (rule 52). After an interruption it resumes at its offset, and skips the
records that it already has; a snapshot replaces the image in one step. The other task passes each new image to the
broker, one at a time and in order. Changes that were committed while the broker was busy arrive together. `image` is
always one that the broker has applied, which is what rule 20 relies on.

A starting broker does not apply images from before its registration. They may show it as the leader of partitions that
others lead now, or omit replicas that have since been assigned to it again.

The broker tells the controllers the newest metadata offset that it has seen, even in an earlier run. Controllers that
are behind that offset send nothing (rule 43). If the broker has no stored offset, it compares the first image with the
leader epochs in its logs instead.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

import grpc
import grpc.aio

from ...base.background import start_task
from ...base.backoff import Backoff, jittered
from ...cluster.history import position_of
from ...cluster.image import MetadataImage
from ...proto.controller_pb2 import FollowMetadataRequest
from ...proto.errors import ErrorCode, InconsistentClusterIdError, KafkaError
from ...proto.identifiers import BrokerId
from ...proto.metadata_pb2 import MetadataBatch, MetadataPosition
from ...transport.cancellation import end_tasks
from ...transport.channels import error_number
from ..detection.controller_tracker import ControllerReplacedError, ControllerTracker, MetadataSource

logger = logging.getLogger(__name__)

RETRY_PAUSE_MS: Final = 20
RETRY_PAUSE_MS_MAX: Final = 500


class MetadataGapError(KafkaError):
    """A controller skipped records, so the next image cannot be built."""


class MetadataFollower:
    """Keeps the broker's metadata image up to date. It must be used from a single event loop."""

    def __init__(
        self,
        tracker: ControllerTracker,
        on_image: Callable[[MetadataImage, MetadataImage], Awaitable[None]],
        *,
        broker_id: BrokerId,
        on_fatal: Callable[[Exception], None],
        cluster_id: str | None = None,
        before_image: Callable[[MetadataImage, MetadataPosition], None] = lambda _image, _position: None,
        are_logs_ahead: Callable[[MetadataImage], bool] = lambda _: False,
    ) -> None:
        """Creates the follower.

        :param on_image: applies the change from the old image to the new one
        :param on_fatal: called if applying an image fails, because the broker then no longer matches its metadata, or
            if the controllers do not belong to the cluster `cluster_id`
        :param before_image: called with each new image before `on_image`
        :param are_logs_ahead: returns True if the broker's logs have leader epochs that an image lacks
        """
        self._tracker = tracker
        self._on_image = on_image
        self._on_fatal = on_fatal
        self._before_image = before_image
        self._are_logs_ahead = are_logs_ahead
        self._compares_logs = not tracker.known.seen.end_offset
        self._position = MetadataPosition()  # the position of `_replayed` in the metadata log
        self._broker_id = broker_id
        self._cluster_id = cluster_id
        self._replayed = MetadataImage.empty()  # ahead of `image` while the broker applies an image
        self.image = self._replayed  # the latest that the broker has applied
        self._snapshot: MetadataImage | None = None  # the snapshot that is being received
        self._partial: MetadataImage | None = None  # an image with only the first records of a command
        self._listeners: list[Callable[[MetadataImage], None]] = []
        self._replayed_more = asyncio.Event()
        self._applied_more = asyncio.Event()
        self._act_from = 0
        self._task: asyncio.Task[None] | None = None

    def add_listener(self, listener: Callable[[MetadataImage], None]) -> None:
        """Registers `listener(image)`, which is called each time the broker has applied an image."""
        self._listeners.append(listener)

    async def start(self, act_from: int = 0) -> None:
        """Starts following. The broker applies no image until all records below offset `act_from` are replayed."""
        self._act_from = act_from
        self._task = start_task(self._run(), name="metadata-follower", on_fatal=self._on_fatal)

    async def stop(self) -> None:
        """Stops following. The image stays as it is."""
        if self._task is not None:
            await end_tasks(self._task)

    async def wait_for(self, end_offset: int, timeout_ms: int) -> bool:
        """Returns True once the broker has applied every record below `end_offset`, or False if that takes longer."""
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while self.image.end_offset < end_offset:
                    await self._applied_more.wait()
        except TimeoutError:
            return False
        return True

    async def _run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow())
                group.create_task(self._apply())
        except ExceptionGroup as errors:
            logger.error("metadata_follower_failed end_offset=%d errors=%r", self.image.end_offset, errors.exceptions)
            failure = errors.exceptions[0]
        raise failure  # not the group, because the type of the error decides the exit code

    async def _apply(self) -> None:
        while True:
            old, new = self.image, self._replayed
            if new is old or new.end_offset < self._act_from or self._is_refused(new):
                await self._replayed_more.wait()
                continue
            self._before_image(new, self._position)
            await self._on_image(old, new)
            self.image = new
            self._applied_more.set()
            self._applied_more.clear()
            for listener in self._listeners:
                listener(new)

    def _is_refused(self, image: MetadataImage) -> bool:
        """Returns True if the image must not be applied, because the controllers are behind this broker's logs.

        After one such image, all are refused until `klamm recover` has begun a new history of the metadata.
        """
        seen = self._tracker.known.seen
        if seen.logs_are_ahead:
            return True
        if self._compares_logs and self._are_logs_ahead(image):
            seen.logs_are_ahead = True
            self._tracker.search_again("its metadata are older than the logs of this broker")
            return True
        self._compares_logs = False
        return False

    async def _follow(self) -> None:
        backoff = Backoff(RETRY_PAUSE_MS, RETRY_PAUSE_MS_MAX)
        while True:
            source = await self._tracker.metadata_source()
            before = self._replayed.end_offset
            try:
                await self._tracker.while_source(source, self._read_stream(source))
                self._tracker.source_failed(source, "the metadata stream ended")
            except ControllerReplacedError:
                continue
            except MetadataGapError as error:
                logger.error("metadata_gap controller=%d error=%s", source.controller_id, error)
            except grpc.aio.AioRpcError as error:
                self._stream_failed(source, error)
            if self._replayed.end_offset > before:
                backoff.reset()
            else:
                backoff.count_failure()
            await asyncio.sleep(jittered(backoff.upcoming_ms) / 1000)

    def _stream_failed(self, source: MetadataSource, error: grpc.aio.AioRpcError) -> None:
        if error_number(error) == ErrorCode.INCONSISTENT_CLUSTER_ID:
            raise InconsistentClusterIdError(error.details())
        logger.info(
            "metadata_stream_broken controller=%d end_offset=%d status=%s error=%s",
            source.controller_id,
            self._replayed.end_offset,
            error.code().name,
            error.details(),
        )
        if error.code() == grpc.StatusCode.UNAVAILABLE:
            self._tracker.source_failed(source, "the metadata stream broke")

    async def _read_stream(self, source: MetadataSource) -> None:
        self._snapshot = self._partial = None
        cluster_id = self._replayed.cluster_id or self._cluster_id or ""
        request = FollowMetadataRequest(
            broker_id=self._broker_id,
            next_offset=self._replayed.end_offset,
            cluster_id=cluster_id,
            seen=self._tracker.known.seen,
        )
        call = source.link.stub.FollowMetadata(request)
        try:
            async for batch in call:
                if batch.is_snapshot:
                    self._take_snapshot(batch)
                else:
                    self._take_records(batch)
        finally:
            call.cancel()

    def _take_records(self, batch: MetadataBatch) -> None:
        known = self._replayed if self._partial is None else self._partial
        end_offset = known.end_offset
        if batch.base_offset > end_offset:
            raise MetadataGapError(f"records from {batch.base_offset} on were sent, {end_offset} was next")
        if batch.end_offset <= end_offset:
            return
        records = batch.records[end_offset - batch.base_offset :]
        image = known.replay(records, batch.end_offset)
        if batch.mid_command:
            self._partial = image
            return
        self._partial = None
        self._publish(image, batch.tenure_id)

    def _take_snapshot(self, batch: MetadataBatch) -> None:
        building = self._snapshot if self._snapshot is not None else MetadataImage.empty()
        building = building.replay(batch.records, batch.end_offset)
        if not batch.last_of_snapshot:
            self._snapshot = building
            return
        self._snapshot = self._partial = None
        # A controller that is behind may send an older snapshot, but metadata must never go back.
        if building.end_offset > self._replayed.end_offset:
            logger.info("metadata_snapshot_loaded end_offset=%d", building.end_offset)
            self._publish(building, batch.tenure_id)

    def _publish(self, image: MetadataImage, tenure_id: int) -> None:
        self._replayed = image
        self._position = position_of(image, tenure_id)
        seen = self._tracker.known.seen
        if seen.end_offset < (image.recovery.offset if seen.logs_are_ahead else image.end_offset):
            self._tracker.known.seen = position_of(image, tenure_id)
        self._replayed_more.set()
        self._replayed_more.clear()
