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
    propose its shutdown    it is unfenced and alive, and wants to leave; again for the next partitions whenever the
                            brokers have applied the last step, or have had `SHUTDOWN_STEP_MS_MAX` for it
    tell it to shut down    it has left its leaderships and ISRs, except those that no other broker can lead, and every
                            active broker has seen that (rule 26)

A controller that becomes active knows nothing about earlier sessions, so every unfenced broker gets a full timeout
before it is fenced. A new process may register under a broker's id before that timeout ends (`NO_CONTACT_GRACE_MS`).
A broker that it has never heard, and whose port is closed, gets only `crash_grace_ms`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from ..cluster.image import BrokerRegistration, MetadataImage
from ..proto.errors import ErrorCode
from ..proto.identifiers import BrokerEpoch, BrokerId, MetadataOffset
from .size_allowance import no_allowance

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
SHUTDOWN_STEP_PARTITIONS: Final = 250
"""A stopping broker leaves this many partitions with one command. Their writes wait until the brokers have applied it.
"""
SHUTDOWN_STEP_MS_MAX: Final = 500
"""The next step waits no longer than this for a slow broker, because the time for the whole shutdown is limited."""
LAG_FORGIVEN_MS_MAX: Final = 5_000
"""How much the controller's own lag can extend a session. Even an overloaded controller must fence a dead broker."""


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
    is_port_closed_unheard: bool = False  # its port refused a connection, and this controller has never heard it
    lag_forgiven_ms: int = 0  # how much this controller's lag has extended the session since the last heartbeat
    stalled_ms: int = 0  # how much stall reports have extended the session since the last heartbeat
    metadata_end_offset: MetadataOffset | None = None  # how much it has replayed; None before its first heartbeat
    want_shutdown: bool = False
    want_fence: bool = True  # a new registration stays fenced until a heartbeat asks otherwise
    propose_again_ms: int | None = None  # None: no proposal is pending
    shutdown: _Shutdown | None = None  # None unless it is in controlled shutdown


@dataclass(slots=True)
class _Shutdown:
    """The progress of a broker that is in controlled shutdown."""

    step_offset: MetadataOffset  # where the metadata ended after the last step
    step_ms: int  # when that step was applied
    needs_step: bool = False  # another step would change a partition
    done_offset: MetadataOffset | None = None  # where the metadata ended when it had nothing left to hand over

    def update(self, image: MetadataImage, broker_id: BrokerId) -> None:
        """Finds out what is left to do in this metadata."""
        if self.done_offset is not None:
            return
        self.needs_step = _has_isrs_to_leave(image, broker_id)
        if not self.needs_step and not _has_leaderships_to_hand_over(image, broker_id):
            self.done_offset = image.end_offset


class BrokerSessions:
    """The sessions of all brokers with this controller. There are none unless it is the active controller."""

    def __init__(
        self,
        *,
        session_timeout_ms: int = SESSION_TIMEOUT_MS,
        crash_grace_ms: int = CRASH_GRACE_MS,
        allowance_ms: Callable[[], int] = no_allowance,
    ) -> None:
        """Starts without any session. `allowance_ms` returns what the size of the cluster adds to the timeout."""
        self._configured_timeout_ms = session_timeout_ms
        self._allowance_ms = allowance_ms
        self._crash_grace_ms = crash_grace_ms
        self._image: MetadataImage | None = None  # None: not active
        self._sessions: dict[BrokerId, _Session] = {}
        self._last_tick_ms: int | None = None

    @property
    def active(self) -> bool:
        """True while this controller is active."""
        return self._image is not None

    @property
    def session_timeout_ms(self) -> int:
        """How long a broker may be silent, at the current size of the cluster."""
        return self._configured_timeout_ms + self._allowance_ms()

    @property
    def tick_interval_ms(self) -> int:
        """The longest time between two calls of `tick`, which must also follow each event."""
        return max(1, min(100, self._crash_grace_ms // 4 or 1, self._configured_timeout_ms // 16))

    def became_active(self, image: MetadataImage, now_ms: int) -> None:
        """Begins the sessions when this controller becomes active. `image` includes its BecomeController command."""
        self._image = image
        self._last_tick_ms = now_ms
        self._sessions = {
            broker.broker_id: _Session(broker.broker_epoch, now_ms, want_fence=False)
            for broker in image.brokers.values()
            if not broker.fenced
        }
        self._follow_shutdowns(image, now_ms)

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
        if image.brokers is not old.brokers:
            self._follow_registrations(old, image, now_ms)
        self._follow_shutdowns(image, now_ms)

    def _follow_registrations(self, old: MetadataImage, image: MetadataImage, now_ms: int) -> None:
        for broker in image.brokers.values():
            before = old.brokers.get(broker.broker_id)
            session = self._sessions.get(broker.broker_id)
            if before is None or before.broker_epoch != broker.broker_epoch:
                self._sessions[broker.broker_id] = _Session(broker.broker_epoch, now_ms)
            elif before is not broker and session is not None:
                session.propose_again_ms = None
        for broker_id in [broker_id for broker_id in self._sessions if broker_id not in image.brokers]:
            del self._sessions[broker_id]

    def _follow_shutdowns(self, image: MetadataImage, now_ms: int) -> None:
        for broker_id, session in self._sessions.items():
            broker = image.brokers[broker_id]
            if broker.fenced or not broker.in_controlled_shutdown:
                continue
            if session.shutdown is None or (session.shutdown.needs_step and session.propose_again_ms is not None):
                # This may be another command than the step. Then one step comes too early, which does no harm.
                session.shutdown = _Shutdown(image.end_offset, now_ms)
                session.propose_again_ms = None
            session.shutdown.update(image, broker_id)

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
        session.is_port_closed_unheard = False
        session.lag_forgiven_ms = 0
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
            should_shut_down=session.want_shutdown and self._may_shut_down(broker, session.shutdown),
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
        session.is_port_closed_unheard = False
        return before_ms < self.session_timeout_ms // 2 <= session.stalled_ms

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
        """Notes that nobody listens at this broker's address. Ignored while it has a stream.

        A broker that has never had a stream to this controller keeps the grace, because a firewall may have refused
        the connection, and the broker may still be looking for the active controller.
        """
        session = self._sessions.get(broker_id)
        if session is None or session.broker_epoch != broker_epoch:
            return
        if session.broken_since_ms is not None:
            session.is_port_closed = True
        elif session.metadata_end_offset is None:
            session.is_port_closed_unheard = True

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
            if session.want_shutdown and self._is_step_due(broker, session.shutdown, now_ms):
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
        if session.is_port_closed_unheard and now_ms - session.last_contact_ms >= self._crash_grace_ms:
            return "it has not contacted this controller, and its port is closed"
        if now_ms - session.last_contact_ms >= self.session_timeout_ms:
            return f"no heartbeat for {now_ms - session.last_contact_ms} ms"
        return None

    def _forgive_stall(self, now_ms: int) -> None:
        """Extends the sessions by the time that this controller was stalled, because heartbeats may be unread.

        One long stall is forgiven in full, however long it was. The many short ones of a busy controller have a limit.
        """
        stalled_ms = 0 if self._last_tick_ms is None else now_ms - self._last_tick_ms
        self._last_tick_ms = now_ms
        if stalled_ms <= self._configured_timeout_ms // 8:  # ticks come a little more often than this
            return
        for session in self._sessions.values():
            forgiven_ms = stalled_ms
            if stalled_ms < self.session_timeout_ms // 2:
                forgiven_ms = min(stalled_ms, LAG_FORGIVEN_MS_MAX - session.lag_forgiven_ms)
                session.lag_forgiven_ms += forgiven_ms
            session.last_contact_ms = min(now_ms, session.last_contact_ms + forgiven_ms)

    def _is_step_due(self, broker: BrokerRegistration, shutdown: _Shutdown | None, now_ms: int) -> bool:
        if shutdown is None:
            return True
        if not shutdown.needs_step:
            return False
        return now_ms - shutdown.step_ms >= SHUTDOWN_STEP_MS_MAX or self._have_all_seen(broker, shutdown.step_offset)

    def _may_shut_down(self, broker: BrokerRegistration, shutdown: _Shutdown | None) -> bool:
        if broker.fenced:
            return True
        if shutdown is None or shutdown.done_offset is None:
            return False
        return self._have_all_seen(broker, shutdown.done_offset)

    def _have_all_seen(self, stopping: BrokerRegistration, end_offset: MetadataOffset) -> bool:
        """Returns True if the stopping broker and all active ones have applied the metadata up to this offset."""
        brokers = () if self._image is None else self._image.brokers.values()
        return all(
            self._has_seen(broker.broker_id, end_offset) for broker in brokers if broker.active or broker is stopping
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


def _has_isrs_to_leave(image: MetadataImage, broker_id: BrokerId) -> bool:
    """Returns True if the broker is in an ISR that has a leader without it."""
    return any(
        partition.leader != broker_id or any(map(image.is_active, partition.isr))
        for _, partition in image.partitions()
        if broker_id in partition.isr
    )


def _has_leaderships_to_hand_over(image: MetadataImage, broker_id: BrokerId) -> bool:
    """Returns True if the broker leads a partition that has another active replica, even one outside the ISR."""
    return any(
        partition.leader == broker_id
        and any(replica != broker_id and image.is_active(replica) for replica in partition.replicas)
        for _, partition in image.partitions()
    )
