"""Checks that this broker can use its bucket and that it is the cluster's, and reports BUCKET_UNAVAILABLE otherwise.

A *probe* puts a small object, reads it, lists it and deletes it. It runs at the start, and after such a call has
failed. The first probe of a cluster is kept as its *marker*, whose key the controllers commit. A bucket is the
cluster's if it has that object, so each broker reads it every few seconds. A restored cluster inherits the marker of
the old one: it must see that, and then commits one below its own prefix.

A take-over replaces the old cluster's marker with a notice. A broker that finds it refuses its producers' records.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeVar

from ...proto.command_pb2 import Command, SetBucketMarkerCommand
from ...proto.identifiers import BrokerEpoch
from ...proto.problems_pb2 import ProblemKind
from ..bucket.bucket import WAS_REPLACED, Bucket
from ..bucket.round_objects import MARKERS
from ..bucket.store import BucketError, MissingObjectError
from ..membership.metadata_follower import MetadataFollower
from ..replication.partitions import Partitions
from ..replication.streams.command_sender import Submit

logger = logging.getLogger(__name__)

T = TypeVar("T")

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
        self._reported = ""
        bucket.refusal = "the bucket is not checked yet"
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
        if not marker.startswith(bucket.prefix):
            bucket.marker = marker
            if marker:
                await self._step("read", bucket.read_marker())
            await self._commit_marker(await self._put_probe(), replaces=marker)
        bucket.marker = self._metadata.image.bucket_marker
        await self._step("read", bucket.read_marker())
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

        async def keys() -> list[str]:
            return [listed.key async for listed in self._bucket.store.list(self._folder)]

        listed_keys = await self._step("list", keys())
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

    async def _step(self, verb: str, call: Awaitable[T]) -> T:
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
        is_replaced = self._bucket.is_replaced
        self._partitions.refuse_writes(WAS_REPLACED if is_replaced else "")
        reason = self._partitions.write_refusal or reason
        if reason == self._reported:
            return
        self._reported = reason
        if reason:
            logger.error("bucket_unavailable reason=%s", reason)
            message = f"The broker cannot use its bucket ({reason}). Its disks keep what it cannot upload."
            if is_replaced:
                message = _REPLACED_MESSAGE
            self._problems.report(ProblemKind.BUCKET_UNAVAILABLE, message)
        else:
            logger.info("bucket_available")
            self._problems.clear(ProblemKind.BUCKET_UNAVAILABLE)
