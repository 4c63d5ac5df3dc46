"""Checks that the bucket still has the objects of the partitions that this broker leads (rule B11).

A listing finds all objects that are missing or truncated. Only reading finds changed bytes, so the scrub reads samples.
Both mark blocks as damaged, and the uploaders then copy those records again if the disk has them.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from random import Random
from typing import Final

from ...proto.bucket_pb2 import RemoteObject
from ..bucket.bucket import Bucket
from ..bucket.downloading import Downloading
from ..bucket.history import History
from ..bucket.objects import LOGS, Block, blocks_of, cluster_of, end_of
from ..bucket.store import BucketError, DamagedObjectError, UnreadableObjectError
from ..replication.partition import Partition
from ..replication.partitions import Partitions
from .uploader import Uploader

logger = logging.getLogger(__name__)

_PAGE_OBJECTS: Final = 1_000
"""Stores charge for each page of a listing, so the pause between two listings grows with their pages."""
_BACKUP_INTERVALS_PER_PAGE: Final = 6
_HURRIED_MS_PER_PAGE: Final = 1_000
_PAUSE_MS_MAX: Final = 3_600_000


class Inventory:
    """Finds lost objects for one broker. Call `take` whenever `is_due` is true and it does not run."""

    def __init__(
        self, bucket: Bucket, partitions: Partitions, uploaders: Mapping[Partition, Uploader], backup_interval_ms: int
    ) -> None:
        self._bucket = bucket
        self._partitions = partitions
        self._uploaders = uploaders
        self._ms_per_page = _BACKUP_INTERVALS_PER_PAGE * backup_interval_ms
        self._taken_ms = partitions.clock.monotonic_ms()
        self._page_count = 1
        self._marker_losses = 0  # the bucket's count when the last complete inventory began
        self._is_hurried = False
        self._intact_from = 0  # the metadata offset at which the last damage was over
        self.damage = ""  # why the current metadata may name objects that cannot be read

    @property
    def is_due(self) -> bool:
        ms_per_page = self._ms_per_page
        if self._is_hurried or self._marker_losses != self._bucket.marker_losses:
            ms_per_page = min(ms_per_page, _HURRIED_MS_PER_PAGE)
        pause_ms = min(self._page_count * ms_per_page, _PAUSE_MS_MAX)
        return not self._bucket.refusal and self._partitions.clock.monotonic_ms() >= self._taken_ms + pause_ms

    def hurry(self) -> None:
        """Makes the next inventory due soon."""
        self._is_hurried = True

    def damage_in_restore_point(self, number: int) -> str:
        """Returns why the restore point with this number is incomplete, or "" if nothing is known against it."""
        self.update_damage()
        if not self.damage and number < self._intact_from:
            return "lost objects have only just been replaced"
        return self.damage

    def update_damage(self) -> None:
        """Updates `damage` with what listings, the scrub and consumers have found."""
        damage = self._find_damage()
        if damage and not self.damage:
            self.hurry()  # objects are seldom lost alone
        elif self.damage and not damage:
            self._intact_from = self._partitions.image.end_offset
        self.damage = damage

    def _find_damage(self) -> str:
        if self._marker_losses != self._bucket.marker_losses:
            return "its objects have not been checked since its marker went missing"
        for partition, uploader in self._uploaders.items():
            history = uploader.history
            if history.damaged or isinstance(history.list_error, UnreadableObjectError):
                return f"objects of {partition} are missing or damaged"
        return ""

    # --- listing ---------------------------------------------------------------------------------------------

    async def take(self, check_restore_point: Callable[[], Awaitable[None]]) -> None:
        """Compares the partitions' objects with a listing, and then calls `check_restore_point` to do likewise."""
        marker_losses = self._bucket.marker_losses
        self._is_hurried = False
        try:
            # These come first, because a listing may lack the objects that are put after it has begun.
            expected = {uploader: await _objects_of(uploader.history) for uploader in tuple(self._uploaders.values())}
            sizes = {entry.key: entry.size_bytes for objects in expected.values() for entry in objects}
            lost_keys = await self._unlisted(sizes)
            for uploader, objects in expected.items():
                _mark_lost(uploader, [entry for entry in objects if entry.key in lost_keys])
            self.update_damage()
            await check_restore_point()
            self._marker_losses = marker_losses
        except BucketError as error:  # the check of the bucket reports that
            logger.debug("inventory_failed error=%s", error)
            self.hurry()
        self._taken_ms = self._partitions.clock.monotonic_ms()

    async def _unlisted(self, sizes: Mapping[str, int]) -> set[str]:
        """Returns those of these keys that the bucket does not list with their sizes."""
        keys = set(sizes)
        count = 0
        for cluster_id in sorted(set(map(cluster_of, keys))):
            async for key, size_bytes in self._bucket.list(f"{cluster_id}/{LOGS}"):
                count += 1
                if sizes.get(key) == size_bytes:
                    keys.discard(key)
        self._page_count = 1 + count // _PAGE_OBJECTS
        if keys:
            await self._bucket.read_marker()  # a missing bucket can look like missing objects
        return keys

    # --- reading ---------------------------------------------------------------------------------------------

    async def scrub(self, random: Random) -> None:
        """Reads a random block, and those that were damaged: somebody may have put their objects back."""
        for partition in tuple(self._partitions.by_key.values()):
            history = partition.bucket.history
            while history is not None and history.damaged:
                if not await self._read(history, random.choice(list(history.damaged))):
                    break

        objects_by_history = {}
        for uploader in self._uploaders.values():
            listed = uploader.history.known_list
            if listed is not None and listed.objects:
                objects_by_history[uploader.history] = listed.objects
        if objects_by_history:
            weights = [len(objects) for objects in objects_by_history.values()]
            [history] = random.choices(list(objects_by_history), weights)
            entry = random.choice(objects_by_history[history])
            await self._read(history, random.choice(list(blocks_of(entry))))

    async def _read(self, history: History, block: Block) -> bool:
        """Reads a block, and notes the outcome. Returns True if it is intact."""
        try:
            block.check(await self._bucket.get(block.key, block.position, block.position + block.size_bytes))
        except BucketError as error:
            history.note(block, error)
            return False
        history.note(block, None)
        return True


async def _objects_of(history: History) -> list[RemoteObject]:
    """Returns a partition's objects, or none if their list is lost, which counts as damage already."""
    with suppress(UnreadableObjectError):
        while True:
            try:
                return history.object_list().objects
            except Downloading as downloading:
                await asyncio.wait([downloading.task])
    return []


def _mark_lost(uploader: Uploader, lost: list[RemoteObject]) -> None:
    # A history remembers only so many blocks. The repair needs the first object whose records the disk still has, and
    # the operator needs the last one before that.
    disk_start = uploader.partition.log.log_start_offset
    on_disk = [entry for entry in lost if end_of(entry) > disk_start]
    only_in_bucket = [entry for entry in lost if end_of(entry) <= disk_start]
    for entry in (*only_in_bucket[-1:], *on_disk, *only_in_bucket):
        for block in blocks_of(entry):
            uploader.history.note(block, DamagedObjectError(f"{entry.key} is missing, or has the wrong size"))
    if on_disk:
        uploader.is_review_due = True
