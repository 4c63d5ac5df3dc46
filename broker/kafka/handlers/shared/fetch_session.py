"""Incremental fetch sessions (KIP-227), with the rules of Apache Kafka's FetchSession. Pure.

A consumer lists its partitions once. Later requests name only what changed, and responses leave out partitions without
changes. The request decides which context it gets:

    session id   epoch   context
    any          -1      sessionless; closes the named session, if any
        any          0       full: answers all partitions, and opens a session if there is space; closes the named one
    known        next    incremental
    otherwise            an error for the whole request
"""

from collections.abc import Callable, Sequence
from typing import Final

from .....base.budget import Budget
from .....node.process.memory_scale import MEMORY_SCALE
from .....proto.errors import ErrorCode
from .....proto.identifiers import MAX_TOPIC_NAME_LENGTH
from .....proto.kafka_types import ELEMENTS_FOR_ANYBODY, ELEMENTS_MAX, ClientLimit
from ....replication.partition_request import FetchOutcome
from .fetch_request import TOPIC_IDS, FetchPartition, FetchRequest

NO_SESSION: Final = 0
INITIAL_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
EVICTION_MS: Final = 120_000
"""Any session can evict one that was unused for this long. A larger session can also evict one older than this."""
_REFUSAL_MS: Final = 1000
"""How long to wait after a failed search for a session to evict: the search takes longer than the rest of a fetch."""
CACHED_PARTITIONS_MAX: Final = 1_000_000
"""Beyond its user's share of this, no session is opened, and one that grows is closed. Kafka has no such limit."""
SESSION_PARTITIONS_MAX: Final = ELEMENTS_MAX
"""A session with more partitions is closed. Each of its requests, however short, takes as long as one that names all
partitions, and other requests must wait."""

type PartitionKey = tuple[str | int, int]
"""Has the topic's name, or its id as a number, because a `UUID` is slow to hash."""
type Answered = tuple[FetchPartition, FetchOutcome]


def partition_key(partition: FetchPartition) -> PartitionKey:
    """Returns the key of a partition: by topic id if the request names topics by id, else by topic name."""
    topic_id = partition.topic_id
    return partition.topic if topic_id is None else topic_id.int, partition.partition


def next_epoch(epoch: int) -> int:
    """Returns the epoch of a session's next request. It wraps around to 1, because 0 opens a session."""
    return 1 if epoch == 2**31 - 1 else epoch + 1


class CachedPartition:
    """What a session requests from one partition, and what its client was last sent."""

    __slots__ = ("high_watermark", "log_start_offset", "wanted")

    def __init__(self, wanted: FetchPartition) -> None:
        self.wanted = wanted
        self.high_watermark: int | None = None
        self.log_start_offset: int | None = None

    def take(self, outcome: FetchOutcome) -> bool:
        """Remembers the outcome. True if it has changed for the client."""
        has_changed = bool(outcome.records) or outcome.is_urgent
        if outcome.high_watermark != self.high_watermark:
            has_changed = True
            self.high_watermark = outcome.high_watermark
        if outcome.log_start_offset != self.log_start_offset:
            has_changed = True
            self.log_start_offset = outcome.log_start_offset
        if outcome.error:
            self.high_watermark = None  # so that the partition is included again after the error
        return has_changed


class FetchSession:
    """One session. `cached_size` is its number of partitions as last counted by the cache."""

    __slots__ = ("cached_size", "created_ms", "epoch", "owner", "partitions", "session_id", "used_ms", "uses_topic_ids")

    def __init__(self, session_id: int, uses_topic_ids: bool, now_ms: int, owner: str = "") -> None:
        self.session_id = session_id
        self.owner = owner
        self.uses_topic_ids = uses_topic_ids
        self.created_ms = now_ms
        self.used_ms = now_ms
        self.epoch = next_epoch(INITIAL_EPOCH)
        self.partitions: dict[PartitionKey, CachedPartition] = {}
        self.cached_size = 0

    def update(self, request: FetchRequest) -> None:
        """Adds, changes and removes partitions as the request says."""
        for wanted in request.partitions:
            cached = self.partitions.get(partition_key(wanted))
            if cached is None:
                self.partitions[partition_key(wanted)] = CachedPartition(wanted)
            else:
                cached.wanted = wanted
        for topic, topic_id, number in request.forgotten:
            self.partitions.pop((topic if topic_id is None else topic_id.int, number), None)

    def take(self, answered: Sequence[Answered]) -> list[Answered]:
        """Returns the partitions to include in the response.

        Those with records move to the end, so that each gets served.
        """
        changed = []
        for partition, outcome in answered:
            key = partition_key(partition)
            cached = self.partitions.get(key)
            if cached is None or not cached.take(outcome):
                continue
            changed.append((partition, outcome))
            if outcome.records:
                self.partitions[key] = self.partitions.pop(key)
        return changed


class FetchContext:
    """One fetch request within its session: which partitions to read, and which to include in the response."""

    __slots__ = ("_response", "error", "partitions")

    def __init__(
        self,
        partitions: Sequence[FetchPartition],
        response: Callable[[Sequence[Answered]], tuple[ErrorCode, int, Sequence[Answered]]],
        error: ErrorCode = ErrorCode.NONE,
    ) -> None:
        self.partitions = partitions
        self.error = error  # for the whole request: there is nothing to read
        self._response = response

    def response(self, answered: Sequence[Answered]) -> tuple[ErrorCode, int, Sequence[Answered]]:
        """Returns the error for the whole response, the session's id, and the partitions to include."""
        return self._response(answered)


class FetchSessions:
    """The cache of all sessions of a broker."""

    def __init__(self, sessions_max: int, new_id: Callable[[], int], *, eviction_ms: int = EVICTION_MS) -> None:
        """Creates an empty cache.

        `new_id` returns random ids, so that after a restart no client continues the session of another.
        """
        self._sessions_max = sessions_max
        self._new_id = new_id
        self._eviction_ms = eviction_ms
        self._sessions: dict[int, FetchSession] = {}  # least recently used first
        self.budget: Final[Budget[FetchSession]] = Budget(
            "fetch_session_partitions",
            MEMORY_SCALE.of(CACHED_PARTITIONS_MAX),
            close=lambda session, _: self._remove(session),
        )
        self._refused_until_ms = 0  # until then, a full cache refuses sessions up to the last refused size
        self._refused_size = 0

    def __len__(self) -> int:
        return len(self._sessions)

    def context(
        self,
        request: FetchRequest,
        version: int,
        now_ms: int,
        owner: str = "",
        client_limit: ClientLimit | None = None,
        user: str = "",
    ) -> FetchContext:
        """Applies a request to its session, and returns the context that answers it.

        A session belongs to the principal that opened it: for others there is none of that id. It may not grow beyond
        what its client could name in one request. Its partitions count against the share of `user`.
        """
        # No topic can have a name this long, and many of them would fill the memory, so none is kept.
        impossible = any(len(wanted.topic) > MAX_TOPIC_NAME_LENGTH for wanted in request.partitions)
        if request.session_epoch in (INITIAL_EPOCH, FINAL_EPOCH):
            self._remove(self._owned(request.session_id, owner))
            partitions = list({partition_key(wanted): wanted for wanted in request.partitions}.values())
            if request.session_epoch == FINAL_EPOCH or impossible:
                return FetchContext(partitions, _sessionless)
            by_id = version >= TOPIC_IDS
            return FetchContext(partitions, lambda answered: self._open(answered, by_id, now_ms, owner, user))
        session = self._owned(request.session_id, owner)
        if session is None or impossible:
            return _failed(ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
        if session.epoch != request.session_epoch:
            return _failed(ErrorCode.INVALID_FETCH_SESSION_EPOCH)
        if session.uses_topic_ids != (version >= TOPIC_IDS):
            return _failed(ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR)
        session.update(request)
        size = len(session.partitions)
        size_max = SESSION_PARTITIONS_MAX
        if client_limit is not None and size > max(session.cached_size, ELEMENTS_FOR_ANYBODY):
            size_max = min(size_max, client_limit())
        if size > size_max or (size != session.cached_size and not self._count(session, user)):
            self._remove(session)
            return _failed(ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
        if not session.partitions:
            self._remove(session)
            return FetchContext(request.partitions, _sessionless)
        self._touch(session, now_ms)
        session.epoch = next_epoch(session.epoch)
        expected = session.epoch
        wanted = [cached.wanted for cached in session.partitions.values()]
        return FetchContext(wanted, lambda answered: _incremental(session, expected, answered))

    def wanted(self, request: FetchRequest, owner: str = "") -> Sequence[FetchPartition]:
        """Returns the partitions that a request is for, with those that only its session names. Changes nothing."""
        session = self._owned(request.session_id, owner)
        if session is None or request.session_epoch != session.epoch:
            return request.partitions
        copy = FetchSession(NO_SESSION, session.uses_topic_ids, 0)
        copy.partitions = {key: CachedPartition(cached.wanted) for key, cached in session.partitions.items()}
        copy.update(request)
        return [cached.wanted for cached in copy.partitions.values()]

    def _owned(self, session_id: int, owner: str) -> FetchSession | None:
        session = self._sessions.get(session_id)
        return session if session is not None and session.owner == owner else None

    def _open(
        self, answered: Sequence[Answered], uses_topic_ids: bool, now_ms: int, owner: str, user: str
    ) -> tuple[ErrorCode, int, Sequence[Answered]]:
        while not self.budget.admits(user, len(answered)):
            if not self._evict_stale(now_ms):
                self.budget.report("refused", user)
                return ErrorCode.NONE, NO_SESSION, answered
        if not self._evict_for(len(answered), now_ms):
            return ErrorCode.NONE, NO_SESSION, answered
        session_id = self._new_id()
        while session_id in self._sessions or not 0 < session_id < 2**31:
            session_id = self._new_id()
        session = FetchSession(session_id, uses_topic_ids, now_ms, owner)
        for partition, outcome in answered:
            cached = session.partitions[partition_key(partition)] = CachedPartition(partition)
            cached.take(outcome)
        self.budget.set(session, user, len(session.partitions))
        self._touch(session, now_ms)
        return ErrorCode.NONE, session_id, answered

    def _count(self, session: FetchSession, user: str) -> bool:
        """Counts the session's partitions, and returns False if they exceed the user's share."""
        self.budget.release(session)
        return self.budget.take(session, user, len(session.partitions))

    def _evict_for(self, size: int, now_ms: int) -> bool:
        """Returns True if a session with `size` partitions may open. If needed, evicts a stale or a smaller session."""
        if self._sessions_max <= 0:
            return False
        if len(self._sessions) < self._sessions_max or self._evict_stale(now_ms):
            return True
        if now_ms < self._refused_until_ms and size <= self._refused_size:
            return False
        settled = [session for session in self._sessions.values() if now_ms - session.created_ms > self._eviction_ms]
        smallest = min(settled, key=lambda session: (session.cached_size, session.session_id), default=None)
        if smallest is None or (size, 0) < (smallest.cached_size, smallest.session_id):
            self._refused_until_ms = now_ms + _REFUSAL_MS
            self._refused_size = size
            return False
        self._remove(smallest)
        return True

    def _evict_stale(self, now_ms: int) -> bool:
        """Evicts the least recently used session if it is stale. Nothing else ends that of a consumer that has died."""
        oldest = next(iter(self._sessions.values()), None)
        if oldest is None or now_ms - oldest.used_ms <= self._eviction_ms:
            return False
        self._remove(oldest)
        return True

    def _touch(self, session: FetchSession, now_ms: int) -> None:
        self._sessions.pop(session.session_id, None)
        self._sessions[session.session_id] = session
        session.used_ms = now_ms
        session.cached_size = len(session.partitions)

    def _remove(self, session: FetchSession | None) -> None:
        if session is not None and self._sessions.pop(session.session_id, None) is not None:
            self.budget.release(session)


def _sessionless(answered: Sequence[Answered]) -> tuple[ErrorCode, int, Sequence[Answered]]:
    return ErrorCode.NONE, NO_SESSION, answered


def _failed(error: ErrorCode) -> FetchContext:
    return FetchContext((), lambda _: (error, NO_SESSION, ()), error)


def _incremental(
    session: FetchSession, expected_epoch: int, answered: Sequence[Answered]
) -> tuple[ErrorCode, int, Sequence[Answered]]:
    if session.epoch != expected_epoch:  # the client sent the same request twice, over two connections
        return ErrorCode.INVALID_FETCH_SESSION_EPOCH, session.session_id, ()
    return ErrorCode.NONE, session.session_id, session.take(answered)
