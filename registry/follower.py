"""Applies the log to the state as it grows, and reports when the state has caught up."""

import asyncio
import logging
from collections import Counter
from collections.abc import Sequence
from typing import Final

from ..proto.errors import KafkaError
from .log import Log, LogError, LogInfo, LogRecord, LogRestoredError, UnusableTopicError
from .replay import Replay
from .state import State

logger = logging.getLogger(__name__)

_RETRY_S: Final = 0.1


class Follower:
    """Follows the log. `replay` is always complete: a new one replaces it only after it has been read to the end."""

    def __init__(
        self, log: Log, info: LogInfo, default_level: str, counters: Counter[str], *, refuses_wrong_values: bool
    ) -> None:
        self._log = log
        self.info = info
        self._default_level = default_level
        self._refuses_wrong_values = refuses_wrong_values
        self._counters = counters
        self._progress = asyncio.Event()
        self._failure: UnusableTopicError | None = None
        self._is_outdated = False  # `replay` is from before a restore
        self.replay = self._new_replay()
        self.awaited: dict[int, bool] = {}  # by the `node` of a write: whether it was seen to count

    async def load(self) -> None:
        """Reads the whole log into a new state.

        :raises LogError: the log cannot be read
        :raises UnusableTopicError: the topic cannot serve as the registry's log
        """
        clock = asyncio.get_running_loop().time
        while True:
            started = clock()
            replay = self._new_replay()
            is_compacted = False
            # A record may be missing because of a change beyond the end that was asked for. So ask again after a gap.
            while await self._read_to(replay, await self._log.end_offset()):
                is_compacted = True
            # If the load took longer, a tombstone for a record that was already read may have been missed.
            if not is_compacted or clock() - started < self.info.tombstone_retention_s:
                break
            logger.warning("registry_load_repeated reason=it took longer than delete.retention.ms")
        if replay.is_shifted_copy():
            raise UnusableTopicError(
                "The registry's topic is a copy whose records have other offsets than they were written for, so they "
                "do not count. Start with a new topic, and move the schemas with `klamm schemas export` and `import`."
            )
        self.replay = replay

    async def run(self) -> None:
        """Applies new records until it is cancelled."""
        while True:
            try:
                if self._is_outdated:
                    await self._start_over()
                else:
                    await self._follow()
                self._failure = None
            except LogRestoredError:
                self._is_outdated = True
                self._failure = None
            except (KafkaError, LogError, UnusableTopicError) as error:
                logger.debug("registry_read_failed error=%s", error)  # the caller that waits for it reports the error
                self._failure = error if isinstance(error, UnusableTopicError) else None
                await asyncio.sleep(_RETRY_S)
            except Exception:
                self._is_outdated = True  # some records may be applied in part, so the next run reads all of them again
                raise
            self._progress.set()
            self._progress = asyncio.Event()

    async def reach(self, offset: int) -> None:
        """Waits until all records before `offset` are applied.

        :raises UnusableTopicError: the topic cannot serve as the registry's log
        """
        while self._is_outdated or self.replay.position < offset:
            await self._progress.wait()
            if self._failure is not None:
                raise self._failure

    async def _start_over(self) -> None:
        logger.warning(
            "registry_reloads offset=%d reason=the topic was restored, or reading has failed", self.replay.position
        )
        self._counters["reloads"] += 1
        self.info = await self._log.open()
        await self.load()
        self._is_outdated = False

    async def _follow(self) -> None:
        records, position = await self._log.read(self.replay.position)
        if _has_gap(self.replay, records, position):
            # Compaction has overtaken this instance, and may have dropped a delete together with its tombstones.
            logger.warning("registry_reloads offset=%d reason=unread records were compacted", self.replay.position)
            self._counters["reloads"] += 1
            await self.load()
        else:
            self._apply(self.replay, records, position)

    async def _read_to(self, replay: Replay, end_offset: int) -> bool:
        """Returns whether records were missing."""
        has_gap = False
        while replay.position < end_offset:
            records, position = await self._log.read(replay.position)
            has_gap |= _has_gap(replay, records, position)
            self._apply(replay, records, position)
        return has_gap

    def _apply(self, replay: Replay, records: Sequence[LogRecord], position: int) -> None:
        for record in records:
            node = replay.apply(record)
            if node is not None and node in self.awaited:
                self.awaited[node] = True
        replay.position = position

    def _new_replay(self) -> Replay:
        state = State(self._default_level, self.info.cluster_id_floor, refuses_wrong_values=self._refuses_wrong_values)
        return Replay(state, self.info.topic_id, self._counters, self.info.earlier_topic_ids)


def _has_gap(replay: Replay, records: Sequence[LogRecord], position: int) -> bool:
    return position - replay.position != len(records)
