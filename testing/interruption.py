"""Faults that trigger an event during a request, such as killing its program, rebalancing its group or killing its
broker.

The broker only holds the request. A thread of the test's process then does the rest, and lets the request go.
"""

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Final, override

from ..deploy.control.fault import Fault
from ..deploy.machine.errors import ClusterStateError, DeployError
from ..deploy.machine.polling import monotonic, pause, poll
from ..faults.fault_rule import FaultRule
from ..faults.seen_request import SeenRequest
from ..proto.errors import KafkaError
from .group import Group
from .kit_client import KitClient
from .program import Program
from .programs import Programs
from .topic import Topic

_POLL_SECONDS: Final = 0.02
_HEARTBEATS: Final = ("Heartbeat", "ConsumerGroupHeartbeat", "StreamsGroupHeartbeat")
_HEARTBEAT_SECONDS_MAX: Final = 3.5
"""How long to wait for a heartbeat. Clients send one every three seconds. If it is stuck behind the held request, it is
served right after it.
"""
_ACK_SECONDS_MAX: Final = 5.0
_ALONE_SECONDS: Final = 0.2
"""How long a broker that is about to be lost goes on without the others."""
_IDLE_SECONDS: Final = 0.6
_COPY_SECONDS_MAX: Final = 10.0
"""How long a second copy may take to get partitions and do their work."""


class Interruption(Fault):
    """A fault with a thread that carries out its action at each request that it holds. `wait` waits for that, too."""

    def __init__(
        self, client: KitClient, programs: Programs, fault_id: int, rule: FaultRule, program: Program | None
    ) -> None:
        super().__init__(client.cluster.control, fault_id, rule, client.waits)
        self._client = client
        self._programs = programs
        self._program = program
        self._ended = threading.Event()
        self._done = 0  # the number of hits whose action is over
        self.problem: str | None = None
        """Why the action could not be carried out."""
        self._thread = threading.Thread(target=self._run, name="klamm-testing-fault", daemon=True)
        self._thread.start()

    @override
    def remove(self) -> None:
        """Ends the fault, after an action that has begun is over."""
        self._ended.set()
        super().remove()
        self._thread.join()

    @override
    def _hit(self, hits: int) -> SeenRequest | None:
        request = self._control.wait_for_hit(self.id, hits, _POLL_SECONDS)
        if request is not None and self._done < hits:
            pause(_POLL_SECONDS)
        if self.problem is not None:
            raise ClusterStateError(self.problem)
        return request if self._done >= hits else None

    def _run(self) -> None:
        act: Callable[[SeenRequest], None] = getattr(self, f"_{self.rule.action.kind}")
        while not self._control.status(self.id).is_removed:
            if (request := self._control.wait_for_held(self.id, 10.0)) is None:
                continue
            hits = self.hits
            try:
                act(request)
            except (DeployError, KafkaError, ValueError) as error:
                self.problem = f"{self!r} could not be carried out: {error}"
                with contextlib.suppress(DeployError):
                    self.release()
            self._done = max(self._done + 1, hits)

    # --- one method for each kind of action ----------------------------------------------------------------------

    def _kill(self, request: SeenRequest) -> None:
        if self._ended.wait(self.rule.action.seconds or 0):
            return
        # Another copy may finish the work. Until the death is noted, an open transaction could hide its results.
        with self._pausing_waits():
            self._sender_of(request).crash(while_down=self.drop)

    def _evict(self, request: SeenRequest) -> None:
        self._evict_sender(request)
        self.release()

    def _second_copy(self, request: SeenRequest) -> None:
        program = self._sender_of(request)
        deadline = monotonic() + _COPY_SECONDS_MAX

        def has_read() -> bool:
            ports = copy.ports()
            return any(seen.port in ports and not seen.is_routine for seen in self._client.requests("Fetch"))

        # The copy may finish the work. The test must not look at the results before the old owner has added its own.
        with self._pausing_waits():
            self._evict_sender(request)
            with program.second_copy() as copy:
                poll(lambda: has_read() or not copy.is_running or self._ended.is_set(), deadline=deadline)
                if not has_read() and not copy.has_finished:
                    raise ClusterStateError(copy.with_output("the second copy has read no records."))
                await_idle(self._client, deadline)
                self.release()
            await_idle(self._client, monotonic() + _IDLE_SECONDS * 2)

    @contextlib.contextmanager
    def _pausing_waits(self) -> Iterator[None]:
        """Pauses the test's waits during the block."""
        is_over = threading.Event()

        def check() -> None:
            is_over.wait()

        self._client.waits.checks.append(check)
        try:
            yield
        finally:
            self._client.waits.checks.remove(check)
            is_over.set()

    def _rebalance(self, request: SeenRequest) -> None:
        """Begins a rebalance, and holds the request until a heartbeat has told the members. A quick test would
        otherwise be over before that.
        """
        groups = self._groups_of(request, with_queues=False)
        for group in groups:
            Group(self._client, group).rebalance()

        def is_known() -> bool:
            later = (seen for seen in self._control.requests() if seen.began > request.began and seen.group in groups)
            return self._ended.is_set() or any(seen.api in _HEARTBEATS and not seen.is_routine for seen in later)

        if request.api not in _HEARTBEATS:
            poll(is_known, deadline=monotonic() + _HEARTBEAT_SECONDS_MAX)
        self.release()

    def _move_coordinator(self, request: SeenRequest) -> None:
        for group in self._groups_of(request):
            Group(self._client, group).move_coordinator()
        self.release()

    def _move_leader(self, request: SeenRequest) -> None:
        selector = self.rule.selector
        named = [
            partition for partition in request.partitions if selector.selects(partition.topic, partition.partition)
        ]
        if not named:
            raise ClusterStateError(f"this {request.api} request names no partition")
        Topic(self._client, named[0].topic).move_leader(named[0].partition or 0)
        self.release()

    def _kill_broker(self, request: SeenRequest) -> None:
        self._client.cluster.kill(request.broker)
        self.release()
        self._client.cluster.start_node(request.broker)

    def _lose_broker(self, request: SeenRequest) -> None:
        self._client.cluster.cut_off(request.broker)
        self.release()
        if request.acks in (0, 1):  # without the others, it never answers acks=all
            poll(
                lambda: any(seen.id == request.id and seen.outcome != "pending" for seen in self._control.requests()),
                deadline=monotonic() + _ACK_SECONDS_MAX,
            )
        # A request counts as answered before its response is written. If that died with the broker, the client would
        # send the records again, and none would be lost. The round trip makes sure that the broker has had time to
        # write.
        pause(_ALONE_SECONDS)
        self._control.requests()
        self._kill_broker(request)

    def _bad_record(self, request: SeenRequest) -> None:
        selector = self.rule.selector
        place = next(
            partition for partition in request.partitions if selector.selects(partition.topic, partition.partition)
        )
        self._client.bad_records.write(place.topic, place.partition or 0, self.rule.action.record)
        self.release()

    def _sender_of(self, request: SeenRequest) -> Program:
        if (program := self._program or self._programs.sender_of(request)) is None:
            raise ClusterStateError("no program is running that klamm.run has started")
        return program

    def _evict_sender(self, request: SeenRequest) -> None:
        for group in self._groups_of(request):
            clients = {member.client_id for member in Group(self._client, group).members()}
            Group(self._client, group).evict(client=request.client if request.client in clients else None)

    def _groups_of(self, request: SeenRequest, *, with_queues: bool = True) -> list[str]:
        """Returns the groups that a request is about. A produce request names none, so it stands for all groups with
        members.
        """
        if request.group is not None:
            return [request.group]
        listed = self._client.admin.list_consumer_groups()
        groups = [group.group_id for group in listed if with_queues or group.type != "share"]
        if not (groups := [name for name in groups if Group(self._client, name).members()]):
            raise ClusterStateError("no group has members" + ("" if with_queues else " that own partitions"))
        return groups


def await_idle(client: KitClient, deadline: float) -> None:
    """Waits until the clients have sent only heartbeats and empty fetches for a moment, or until the deadline."""
    began = monotonic()

    def is_idle() -> bool:
        # An evicted member that is busy keeps sending heartbeats, which fail.
        work = (request for request in client.requests() if not request.is_routine and request.api not in _HEARTBEATS)
        times = (request.answered or request.began for request in work)
        return monotonic() - max(began, max(times, default=began)) >= _IDLE_SECONDS

    poll(is_idle, deadline=deadline)
