"""Tracks which brokers are alive, and decides what the active controller should propose as a result (KIP-631).

Pure: events and the time go in, responses and proposals come out. A proposal takes effect only when it is committed and
visible in the metadata image. Until then it is pending. Each broker has at most one pending proposal, which is repeated
if it has no effect.

    a broker is alive       from its registration, heartbeat or report of a stall until `session_timeout_ms` later, or
                            until `crash_grace_ms` after its stream broke, whichever is sooner; there is no grace if its
                            port is closed too, and the grace does not end while a new connection to its port stays open
    propose to fence it     it is unfenced and not alive, or asks to be fenced
    propose to unfence it   it is fenced and alive, does not want to be fenced or to leave, and has replayed its own
                            registration (rule 20)
    propose its shutdown    it is unfenced and alive, and wants to leave
    tell it to shut down    other brokers lead its partitions, except those that no other broker can lead, and every
                            active broker has seen that (rule 26)

A controller that becomes active knows nothing about earlier sessions, so every unfenced broker gets a full timeout
before it is fenced. A new process may register under a broker's id before that timeout ends (`NO_CONTACT_GRACE_MS`).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from ..cluster.image import BrokerRegistration, MetadataImage
from ..proto.errors import ErrorCode
from ..proto.identifiers import BrokerEpoch, BrokerId, MetadataOffset

SESSION_TIMEOUT_MS: Final = 2_000
CRASH_GRACE_MS: Final = 250
NO_CONTACT_GRACE_MS: Final = 5_000
"""How long the id of a broker stays reserved if this controller has never heard from that broker.

When a combined node is killed, its controller restarts together with the broker, and assumes that the broker's previous
process is still alive. With a long session timeout, the new process would give up registering (`DUPLICATE_TIMEOUT_MS`
in broker/membership/lifecycle.py) and stop the node, at every start.
"""
PROPOSAL_RETRY_MS: Final = 1_000
"""A proposal without a result is repeated after this time."""
FAILED_PROPOSAL_RETRY_MS: Final = 100


@dataclass(frozen=True, slots=True)
class ProposeFence:
    """Commit a FenceBrokersCommand."""

    broker_id: BrokerId
    broker_epoch: BrokerEpoch
    reason: str


@dataclass(frozen=True, slots=True)
class ProposeUnfence:
    """Commit an UnfenceBrokerCommand."""

    broker_id: BrokerId
    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True)
class ProposeControlledShutdown:
    """Commit a ControlledShutdownCommand."""

    broker_id: BrokerId
    broker_epoch: BrokerEpoch


Proposal = ProposeFence | ProposeUnfence | ProposeControlledShutdown


@dataclass(frozen=True, slots=True)
class HeartbeatResult:
    """The fields of a BrokerHeartbeatResponse."""

    error_code: ErrorCode = ErrorCode.NONE
    is_fenced: bool = False
    is_caught_up: bool = False
    should_shut_down: bool = False


@dataclass(slots=True)
class _Session:
    """The session of one registration of a broker."""

    broker_epoch: BrokerEpoch
    last_contact_ms: int
    broken_since_ms: int | None = None
    is_port_closed: bool = False  # a connection to its port was refused after the stream broke
    is_port_open: bool = False  # a connection to its port was accepted after the stream broke, and has not ended
    stalled_ms: int = 0  # how much stall reports have extended the session since the last heartbeat
    metadata_end_offset: MetadataOffset | None = None  # how much it has replayed; None before its first heartbeat
    want_shutdown: bool = False
    want_fence: bool = True  # a new registration stays fenced until a heartbeat asks otherwise
    propose_again_ms: int | None = None  # None: no proposal is pending
    leaders_checked: MetadataImage | None = None  # the last image that was searched for leaderships to hand over
    shutdown_offset: MetadataOffset | None = None  # the metadata offset at which it had handed over all of them


class BrokerSessions:
    """The sessions of all brokers with this controller. There are none unless it is the active controller."""

    def __init__(self, *, session_timeout_ms: int = SESSION_TIMEOUT_MS, crash_grace_ms: int = CRASH_GRACE_MS) -> None:
        self._session_timeout_ms = session_timeout_ms
        self._crash_grace_ms = crash_grace_ms
        self._image: MetadataImage | None = None  # None: not active
        self._sessions: dict[BrokerId, _Session] = {}
        self._last_tick_ms: int | None = None

    @property
    def active(self) -> bool:
        """True while this controller is active."""
        return self._image is not None

    @property
    def tick_interval_ms(self) -> int:
        """The longest time between two calls of `tick`, which must also follow each event."""
        return max(1, min(100, self._crash_grace_ms // 4 or 1, self._session_timeout_ms // 16))

    def became_active(self, image: MetadataImage, now_ms: int) -> None:
        """Begins the sessions when this controller becomes active. `image` includes its BecomeController command."""
        self._image = image
        self._last_tick_ms = now_ms
        self._sessions = {
            broker.broker_id: _Session(broker.broker_epoch, now_ms, want_fence=False)
            for broker in image.brokers.values()
            if not broker.fenced
        }

    def resigned(self) -> None:
        """Forgets all sessions, because another controller is or will be active."""
        self._image = None
        self._sessions = {}

    def image_changed(self, image: MetadataImage, now_ms: int) -> None:
        """Updates the sessions after a command was applied. Ignored while not active."""
        old = self._image
        if old is None:
            return
        self._image = image
        if image.brokers is old.brokers:
            return
        for broker in image.brokers.values():
            before = old.brokers.get(broker.broker_id)
            session = self._sessions.get(broker.broker_id)
            if before is None or before.broker_epoch != broker.broker_epoch:
                self._sessions[broker.broker_id] = _Session(broker.broker_epoch, now_ms)
            elif before is not broker and session is not None:
                session.propose_again_ms = None
        for broker_id in [broker_id for broker_id in self._sessions if broker_id not in image.brokers]:
            del self._sessions[broker_id]

    def heartbeat(
        self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        metadata_end_offset: MetadataOffset,
        want_shutdown: bool,
        want_fence: bool,
        now_ms: int,
    ) -> HeartbeatResult:
        """Renews a broker's session, and notes whether it wants to be fenced or to stop. Call `tick` afterwards."""
        refused = self._refusal(broker_id, broker_epoch)
        if refused is not None:
            return HeartbeatResult(refused)
        session = self._sessions.get(broker_id)
        if session is None:
            session = self._sessions[broker_id] = _Session(broker_epoch, now_ms)
        session.last_contact_ms = now_ms
        session.broken_since_ms = None
        session.is_port_closed = False
        session.is_port_open = False
        session.stalled_ms = 0
        session.metadata_end_offset = metadata_end_offset
        session.want_shutdown = want_shutdown
        session.want_fence = want_fence
        return self.response(broker_id, broker_epoch)

    def response(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> HeartbeatResult:
        """Returns the current response for a broker; it may differ from the last one. Changes nothing."""
        refused = self._refusal(broker_id, broker_epoch)
        session = self._sessions.get(broker_id)
        if refused is not None or self._image is None or session is None:
            return HeartbeatResult(refused or ErrorCode.NONE, is_fenced=True)
        broker = self._image.brokers[broker_id]
        return HeartbeatResult(
            is_fenced=broker.fenced,
            is_caught_up=_caught_up(broker, session),
            should_shut_down=session.want_shutdown and self._may_shut_down(self._image, broker, session),
        )

    def stall_reported(self, broker_id: BrokerId, broker_epoch: BrokerEpoch, now_ms: int) -> bool:
        """Extends the session of a broker that is alive, but too busy to send heartbeats.

        Unlike a heartbeat, such a report cannot revive an expired session or unfence a broker.

        Returns True once for each stall that lasts half the session timeout. Shorter stalls are harmless: a broker also
        sends these reports while it is looking for the active controller.
        """
        session = self._sessions.get(broker_id)
        if self._image is None or session is None or session.broker_epoch != broker_epoch:
            return False
        self._forgive_stall(now_ms)
        broker = self._image.brokers[broker_id]
        if broker.fenced or self._why_dead(broker, session, now_ms) is not None:
            return False
        before_ms = session.stalled_ms
        session.stalled_ms += now_ms - session.last_contact_ms
        session.last_contact_ms = now_ms
        return before_ms < self._session_timeout_ms // 2 <= session.stalled_ms

    def stream_broken(self, broker_id: BrokerId, broker_epoch: BrokerEpoch, now_ms: int) -> None:
        """Notes that the stream of this broker's latest heartbeat broke: its process has probably died."""
        session = self._sessions.get(broker_id)
        if session is not None and session.broker_epoch == broker_epoch and session.broken_since_ms is None:
            session.broken_since_ms = now_ms

    def port_opened(self, broker_id: BrokerId, broker_epoch: BrokerEpoch, now_ms: int) -> None:
        """Notes that this broker's port has accepted a connection, so only its stream was lost and not its process.

        It then has the rest of its session to reconnect. Ignored once the grace has ended.
        """
        session = self._sessions.get(broker_id)
        if session is not None and session.broker_epoch == broker_epoch and session.broken_since_ms is not None:
            session.is_port_open = now_ms - session.broken_since_ms < self._crash_grace_ms

    def port_connection_ended(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> None:
        """Notes that the connection of `port_opened` has ended, so that the grace counts again."""
        session = self._sessions.get(broker_id)
        if session is not None and session.broker_epoch == broker_epoch:
            session.is_port_open = False

    def port_closed(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> None:
        """Notes that nobody listens at this broker's address. Ignored unless its stream is broken."""
        session = self._sessions.get(broker_id)
        if session is not None and session.broker_epoch == broker_epoch and session.broken_since_ms is not None:
            session.is_port_closed = True

    def proposal_failed(self, broker_id: BrokerId, now_ms: int) -> None:
        """Notes that a proposal for this broker was rejected, or its outcome is unknown. It may be repeated soon."""
        session = self._sessions.get(broker_id)
        if session is not None and session.propose_again_ms is not None:
            session.propose_again_ms = min(session.propose_again_ms, now_ms + FAILED_PROPOSAL_RETRY_MS)

    def is_alive(self, broker_id: BrokerId, now_ms: int) -> bool:
        """Returns True if this broker has a live session, so that no other process may register under its id."""
        session = self._sessions.get(broker_id)
        if session is None or self._image is None:
            return False
        if session.metadata_end_offset is None and now_ms - session.last_contact_ms >= NO_CONTACT_GRACE_MS:
            return False
        return self._why_dead(self._image.brokers[broker_id], session, now_ms) is None

    def tick(self, now_ms: int) -> list[Proposal]:
        """Returns the proposals that are due. Call it after each event and at least every `tick_interval_ms`."""
        if self._image is None:
            return []
        self._forgive_stall(now_ms)
        proposals = []
        for broker in self._image.brokers.values():
            session = self._sessions.get(broker.broker_id)
            if session is None or (session.propose_again_ms is not None and now_ms < session.propose_again_ms):
                continue
            proposal = self._proposal(broker, session, now_ms)
            session.propose_again_ms = None
            if proposal is not None:
                session.propose_again_ms = now_ms + PROPOSAL_RETRY_MS
                proposals.append(proposal)
        return proposals

    def _refusal(self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> ErrorCode | None:
        if self._image is None:
            return ErrorCode.NOT_CONTROLLER
        broker = self._image.brokers.get(broker_id)
        if broker is None:
            return ErrorCode.BROKER_ID_NOT_REGISTERED
        return None if broker.broker_epoch == broker_epoch else ErrorCode.STALE_BROKER_EPOCH

    def _proposal(self, broker: BrokerRegistration, session: _Session, now_ms: int) -> Proposal | None:
        reason = self._why_dead(broker, session, now_ms)
        if not broker.fenced:
            if reason is None and session.want_fence:
                reason = "it asks for it"
            if reason is not None:
                return ProposeFence(broker.broker_id, broker.broker_epoch, reason)
            if session.want_shutdown and not broker.in_controlled_shutdown:
                return ProposeControlledShutdown(broker.broker_id, broker.broker_epoch)
            return None
        wants_in = not session.want_fence and not session.want_shutdown and not broker.in_controlled_shutdown
        if reason is None and wants_in and _caught_up(broker, session):
            return ProposeUnfence(broker.broker_id, broker.broker_epoch)
        return None

    def _why_dead(self, broker: BrokerRegistration, session: _Session, now_ms: int) -> str | None:
        if session.is_port_closed:
            return "its stream broke, and its port is closed"
        # A broker that shuts down closes its stream on purpose: no grace period is needed.
        grace_ms = 0 if broker.in_controlled_shutdown else self._crash_grace_ms
        is_past_grace = session.broken_since_ms is not None and now_ms - session.broken_since_ms >= grace_ms
        if is_past_grace and not session.is_port_open:
            return "its stream broke"
        if now_ms - session.last_contact_ms >= self._session_timeout_ms:
            return f"no heartbeat for {now_ms - session.last_contact_ms} ms"
        return None

    def _forgive_stall(self, now_ms: int) -> None:
        """Extends the sessions by the time that this controller was stalled, because heartbeats may be unread."""
        stalled_ms = 0 if self._last_tick_ms is None else now_ms - self._last_tick_ms
        self._last_tick_ms = now_ms
        if stalled_ms < self._session_timeout_ms // 2:
            return
        for session in self._sessions.values():
            session.last_contact_ms = min(now_ms, session.last_contact_ms + stalled_ms)

    def _may_shut_down(self, image: MetadataImage, broker: BrokerRegistration, session: _Session) -> bool:
        if broker.fenced:
            return True
        if not broker.in_controlled_shutdown:
            return False
        if session.shutdown_offset is None and session.leaders_checked is not image:
            session.leaders_checked = image
            if not _has_leaderships_to_hand_over(image, broker.broker_id):
                session.shutdown_offset = image.end_offset
        if session.shutdown_offset is None:
            return False
        return all(
            self._has_seen(other.broker_id, session.shutdown_offset)
            for other in image.brokers.values()
            if other.active or other is broker
        )

    def _has_seen(self, broker_id: BrokerId, end_offset: MetadataOffset) -> bool:
        session = self._sessions.get(broker_id)
        return (
            session is not None
            and session.metadata_end_offset is not None
            and session.metadata_end_offset >= end_offset
        )


def _caught_up(broker: BrokerRegistration, session: _Session) -> bool:
    """Returns True if the broker has replayed its own registration record, whose offset is its epoch (rule 20)."""
    return session.metadata_end_offset is not None and session.metadata_end_offset > broker.broker_epoch


def _has_leaderships_to_hand_over(image: MetadataImage, broker_id: BrokerId) -> bool:
    """Returns True if the broker leads a partition that has another active replica, even one outside the ISR."""
    return any(
        partition.leader == broker_id
        and any(replica != broker_id and image.is_active(replica) for replica in partition.replicas)
        for _, partition in image.partitions()
    )
