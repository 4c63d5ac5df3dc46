"""Checks that this broker can use its bucket and that it is the cluster's, and reports BUCKET_UNAVAILABLE otherwise.

A *probe* puts a small object, reads it, lists it and deletes it. It runs at the start, and after such a call has
failed. The first probe of a cluster is kept as its *marker*, whose key the controllers commit. A bucket is the
cluster's if it has that object, so each broker reads it every few seconds. A restored cluster inherits the marker of
the old one: it must see that, and then commits one below its own prefix.

A take-over replaces the old cluster's marker with a notice. A broker that finds it refuses its producers' records.

Nodes that start from older copies of their folders find their marker, but would take the newer objects for garbage. So
a broker first lists the restore points. The number of each was claimed in the metadata before its upload, and if the
metadata lack such a claim, they went back. The broker then leaves the bucket alone and refuses its producers' records,
until `klamm recover` has begun a new history. No broker claims a number in that time, so a restart finds the same.
If only single logs went back, only their partitions wait (`older_logs.py`).
"""

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from ...node.problems import Finding
from ...proto.command_pb2 import Command, CreateTopicsCommand, SetBucketMarkerCommand
from ...proto.identifiers import BrokerEpoch
from ...proto.problems_pb2 import ProblemKind
from ...proto.rounds_pb2 import Round
from ..bucket.bucket import WAS_REPLACED, Bucket
from ..bucket.round_objects import MARKERS, RESTORE_POINTS, decode, restore_point_names, restore_point_of_tail
from ..bucket.store import BucketError, MissingObjectError, UnreadableObjectError
from ..membership.metadata_follower import MetadataFollower
from ..replication.partitions import Partitions
from ..replication.streams.command_sender import Submit
from .older_logs import OlderLogs

logger = logging.getLogger(__name__)


_INTERVAL_S: Final = 4
_ANSWER_S_MAX: Final = 5
_FAILURES_MAX: Final = 3
"""This many checks must fail in a row, because single calls fail now and then in every store."""
_TIDY_AFTER: Final = 30
"""Probes are deleted again this many checks after the last one, whose put may have landed late."""
_CONTENT: Final = b"Klamm's brokers recognize their bucket by this object. Do not delete it.\n"
_REPLACED_MESSAGE: Final = (
    f"The broker refuses writes, because {WAS_REPLACED}. Point all clients at the new cluster. Read what you still "
    "need from this one, and then stop it."
)
_NOT_CHECKED: Final = "the bucket is not checked yet"
_WENT_BACK: Final = "the bucket has a newer state of this cluster than its nodes have; see `klamm status`"
_WENT_BACK_MESSAGE: Final = (
    "The bucket has a newer state of this cluster, so the nodes have started from older copies of their folders. The "
    "broker refuses writes, and leaves the bucket alone. To keep the newer records, stop all nodes and run "
    "`klamm restore BUCKET_URL --config FILE` with empty folders. To give those records up and go on from the older "
    "state, stop all nodes and run `klamm recover`, on a server with --config FILE."
)
_UNCHECKED: Final = " It accepts writes, although it has not checked that its folders are no older copies."


class BucketCheck:
    """Checks one broker's bucket.

    From its creation on, the bucket takes no put or delete until it is known to be the cluster's.
    """

    def __init__(
        self,
        bucket: Bucket,
        partitions: Partitions,
        broker_epoch: Callable[[], BrokerEpoch],
        metadata: MetadataFollower,
        submit: Submit,
        older_logs: OlderLogs,
    ) -> None:
        self._bucket = bucket
        self._partitions = partitions
        self._broker_id = partitions.broker_id
        self._broker_epoch = broker_epoch
        self._metadata = metadata
        self._submit = submit
        self._problems = partitions.problems
        self._folder = f"{bucket.prefix}{MARKERS}{self._broker_id}/"
        self._probed_errors = -1  # how many calls had failed before the last probe that has passed
        self._checks = 0  # since then; -1 while a probe has not passed
        self._first_probe = ""  # its key, until it is proposed as the marker
        self._reported = ""
        self._went_back_in: int | None = None  # the offset of the last recovery when the bucket was found to be ahead
        self._older_logs = older_logs
        bucket.refusal = _NOT_CHECKED
        bucket.was_checked.clear()

    async def run(self) -> None:
        """Runs until it is cancelled."""
        failures = 0
        while True:
            try:
                await self._check()
                failures = 0
                self._report("")
            except BucketError as error:
                failures += 1
                if self._bucket.refusal or failures >= _FAILURES_MAX:
                    self._report(str(error))
                if self._bucket.refusal:
                    self._bucket.refusal = str(error)
            self._bucket.was_checked.set()
            await asyncio.sleep(min(failures or _INTERVAL_S, _INTERVAL_S))

    async def _check(self) -> None:
        bucket = self._bucket
        marker = self._metadata.image.bucket_marker
        bucket.marker = marker
        self._older_logs.compare_all()
        await self._step("read", bucket.read_marker())
        self._require_no_older_state()
        is_new = not marker and not self._metadata.image.restore_point_number
        if is_new and not self._first_probe:  # before the listing, as SeaweedFS creates a bucket at its first put
            self._first_probe = await self._put_probe()
        if bucket.refusal:
            keys = await self._list(bucket.prefix + RESTORE_POINTS)
            await self.require_current(keys)
            if not self._older_logs.is_compared:
                self._older_logs.take_restore_point(await self._newest_restore_point(keys))
        if not marker.startswith(bucket.prefix):
            probe = self._first_probe or await self._put_probe()
            self._first_probe = ""
            await self._commit_marker(probe, replaces=marker)
            bucket.marker = self._metadata.image.bucket_marker
            await self._step("read", bucket.read_marker())
        self._require_no_older_state()  # a sweep may have found that meanwhile
        bucket.refusal = ""
        bucket.was_checked.set()

        errors = sum(bucket.counts["errors", operation] for operation in ("put", "list", "delete"))
        if errors != self._probed_errors:
            if self._checks < 0:  # probes must not pile up in a bucket that refuses to delete them
                await self._tidy(None)
            self._checks = -1
            await self._tidy(await self._put_probe())
            self._probed_errors = errors
            self._checks = 0
        elif self._checks == _TIDY_AFTER:
            await self._tidy(None)
        self._checks += 1
        if key := bucket.failed_key:  # the permissions or the storage class of objects may differ from the marker's
            await self._step("read", self._read_again(key))

    @property
    def _went_back(self) -> bool:
        return self._went_back_in == self._metadata.image.recovery.offset

    def _require_no_older_state(self) -> None:
        if self._went_back:
            self._bucket.refusal = _WENT_BACK
            self._report(_WENT_BACK)
            raise BucketError(_WENT_BACK)

    def require_compared(self) -> None:
        """Checks that this broker's logs may be part of a new restore point, which would replace the older ones.

        :raises BucketError: the metadata went back, or the logs are not compared yet.
        """
        if not self._older_logs.is_compared or self._went_back:
            raise BucketError(self._bucket.refusal or _NOT_CHECKED)

    def report_unchecked(self) -> None:
        """Reports that the broker begins to serve without a check."""
        self._report(self._bucket.refusal)

    async def _newest_restore_point(self, keys: Sequence[str]) -> Round:
        """Returns the newest one that can be read, or an empty one."""
        for name in reversed(restore_point_names(keys)):
            if (state := await self._step("read", self._read_restore_point(name.key))) is not None:
                return state
        return Round()

    async def _read_restore_point(self, key: str) -> Round | None:
        try:
            return await asyncio.to_thread(decode, Round, key, await self._bucket.store.get(key))
        except UnreadableObjectError:  # it was swept meanwhile, or is damaged
            return None

    async def require_current(self, keys: Sequence[str]) -> None:
        """Checks that the metadata know all restore points and tails in a listing that has ended.

        :raises BucketError: they do not, or that is not known yet.
        """
        numbers = [name.number for name in restore_point_names(keys)]
        numbers += [restore_point_of_tail(key) or 0 for key in keys]
        newest = max(numbers, default=0)
        if self._knows(newest):
            return

        # This broker may only be behind. The command does nothing, but is answered in the order of the metadata log.
        response = await self._submit(Command(create_topics=CreateTopicsCommand(validate_only=True)))
        if response.error_code or not await self._metadata.wait_for(response.metadata_end_offset, _ANSWER_S_MAX * 1000):
            raise BucketError("the controllers have not confirmed the last restore point yet")
        if not self._knows(newest):
            self._went_back_in = self._metadata.image.recovery.offset
            self._require_no_older_state()

    def _knows(self, number: int) -> bool:
        """Returns True if this restore point was claimed, or is from before the last recovery.

        The end offset would not tell, because each start moves it on, and soon past that number.
        """
        image = self._metadata.image
        return number <= max(image.restore_point_number, image.recovery.offset)

    async def _list(self, prefix: str) -> list[str]:
        async def keys() -> list[str]:
            return [listed.key async for listed in self._bucket.store.list(prefix)]

        return await self._step("list", keys())

    async def _read_again(self, key: str) -> None:
        with suppress(MissingObjectError):
            await self._bucket.store.get(key, 0, 1)
        self._bucket.failed_key = ""

    async def _put_probe(self) -> str:
        key = self._folder + os.urandom(8).hex()
        store = self._bucket.store
        await self._step("put", store.put(key, _CONTENT))
        if await self._step("read", store.get(key, 1)) != _CONTENT[1:]:
            raise BucketError("the bucket returns other bytes than it was given")
        return key

    async def _tidy(self, probe: str | None) -> None:
        """Deletes this broker's probes. None of them can still become the marker."""
        listed_keys = await self._list(self._folder)
        if probe is not None and probe not in listed_keys:
            raise BucketError("the bucket does not list an object that it was given")
        for key in listed_keys:
            if key != self._bucket.marker:
                await self._step("delete", self._bucket.store.delete(key))

    async def _commit_marker(self, key: str, *, replaces: str) -> None:
        """Returns once the metadata have a marker below the cluster's prefix. It may be that of another broker."""
        command = SetBucketMarkerCommand(
            broker_id=self._broker_id, broker_epoch=self._broker_epoch(), key=key, replaces=replaces
        )
        response = await self._submit(Command(set_bucket_marker=command))
        await self._metadata.wait_for(response.metadata_end_offset, _ANSWER_S_MAX * 1000)
        if not self._metadata.image.bucket_marker.startswith(self._bucket.prefix):
            raise BucketError("the controllers have not recorded the bucket's marker yet")

    async def _step[T](self, verb: str, call: Awaitable[T]) -> T:
        """Runs one step of the check. A call that takes long is reported, and may still succeed."""
        slow = f"cannot {verb} objects: no answer for {_ANSWER_S_MAX} s"
        timer = asyncio.get_running_loop().call_later(_ANSWER_S_MAX, self._report, slow)
        try:
            return await call
        except BucketError as error:
            raise BucketError(f"cannot {verb} objects: {error}") from None
        finally:
            timer.cancel()

    def _report(self, reason: str) -> None:
        write_refusal = ""
        message = f"The broker cannot use its bucket ({reason}). Its disks keep what it cannot upload."
        if not self._older_logs.is_compared and self._metadata.image.restore_point_number:
            message += _UNCHECKED
        finding = Finding(ProblemKind.BUCKET_UNAVAILABLE, message)
        if self._bucket.is_replaced:
            write_refusal = WAS_REPLACED
            finding = Finding(ProblemKind.BUCKET_UNAVAILABLE, _REPLACED_MESSAGE)
        elif self._went_back:
            write_refusal = _WENT_BACK
            finding = Finding(ProblemKind.BUCKET_AHEAD, _WENT_BACK_MESSAGE)
        self._partitions.refuse_writes(write_refusal)
        reason = write_refusal or reason
        if reason == self._reported:
            return
        self._reported = reason
        self._problems.update(self, [finding] if reason else [])
        if reason:
            logger.error("bucket_unavailable reason=%s", reason)
        else:
            logger.info("bucket_available")
