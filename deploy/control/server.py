"""The control server of a test cluster: one place for the faults, their counts and the requests seen.

It runs in threads of the process that owns the cluster. Brokers that were started with `--testing` connect to it, also
after a restart, so counts hold for the whole cluster and outlive a broker. Its methods can be called from any thread.
"""

import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Unpack

from ...faults.fault_rule import BUCKET, FaultRule, RequestFilter, Selector
from ...faults.messages import FLUSH, RELEASE, SET_FAULTS, id_prefix, request_of
from ...faults.registry_apis import REGISTRY_ID
from ...faults.seen_request import SeenRequest
from ..machine.errors import NodeStateError
from .broker_links import BrokerLink, BrokerLinks, Reply
from .fault_table import CountedFault, FaultStatus, FaultTable
from .request_log import RequestLog
from .rule_check import check_filters, check_rule, check_selector

logger = logging.getLogger(__name__)

CALL_SECONDS_MAX: Final = 30.0
_FINDINGS_MAX: Final = 1000


class ControlServer:
    """The control server. It listens at the Unix socket `path`, whose directory only this user may enter."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._faults = FaultTable()
        self._log = RequestLog()
        self._findings: dict[object, list[Any]] = {}
        self._subscribers: list[Callable[[SeenRequest], None]] = []
        self._links = BrokerLinks(path, self._receive, self._lose, self._is_urgent)
        self._lock = self._links.lock

    def start(self) -> None:
        """Starts listening. Call it again if the socket may have been removed.

        :raises ClusterStateError: it cannot
        """
        self._links.start()

    def close(self) -> None:
        """Disconnects the brokers, which then serve without faults."""
        self._links.close()

    # --- faults ----------------------------------------------------------------------------------------------

    def add(self, rule: FaultRule) -> int:
        """Adds a fault and returns its id. It is then active on all running brokers, and on those that start later.

        :raises ValueError: it could never fire, or Kafka never does what it asks for
        """
        check_rule(rule)
        with self._lock:
            fault = self._faults.add(rule)
        self._set_faults()
        return fault.id

    def remove(self, fault_id: int) -> None:
        """Removes a fault. Requests that it is delaying continue at once."""
        with self._lock:
            self._faults.remove(fault_id)
        self._set_faults()

    def clear(self) -> None:
        """Removes all faults, and takes them off the list of `faults`."""
        with self._lock:
            if not self._faults.listed:
                return
            self._faults.clear()
        self._set_faults()

    def faults(self) -> list[FaultStatus]:
        """Returns the faults that were added since the last `clear`, also removed ones, oldest first."""
        with self._lock:
            return [fault.status() for fault in self._faults.listed]

    def status(self, fault_id: int) -> FaultStatus:
        """Returns the status of a fault.

        :raises ValueError: there is no such fault
        """
        with self._lock:
            return self._faults[fault_id].status()

    def wait_for_hit(self, fault_id: int, hits: int, timeout_s: float) -> SeenRequest | None:
        """Waits until this many hits have taken effect. Returns the last request hit, or None after the timeout."""
        with self._lock:
            fault = self._faults[fault_id]
            self._lock.wait_for(lambda: fault.reached >= hits or fault.is_removed, timeout_s)
            return fault.last_reached if fault.reached >= hits else None

    def wait_for_held(self, fault_id: int, timeout_s: float) -> SeenRequest | None:
        """Waits until the fault holds a request. Returns the oldest that it holds, or None after the timeout."""
        with self._lock:
            fault = self._faults[fault_id]
            self._lock.wait_for(lambda: fault.held or fault.is_removed, timeout_s)
            return next(iter(fault.held.values()), None)

    def release(self, fault_id: int, *, drop: bool = False) -> None:
        """Lets the requests that the fault is holding continue. With `drop`, their connections are closed instead."""
        with self._lock:
            held = self._faults[fault_id].held
            arguments = {"request_ids": list(held), "drop": drop}
            replies = {link: link.call(RELEASE, arguments) for link in self._links.connected() if held}
            held.clear()
        self._links.wait(RELEASE, replies, CALL_SECONDS_MAX)

    def _set_faults(self) -> None:
        with self._lock:
            replies = {link: self._send_faults(link) for link in self._links.connected()}
            self._lock.notify_all()
        self._links.wait(SET_FAULTS, replies, CALL_SECONDS_MAX)

    def _send_faults(self, link: BrokerLink) -> Reply:
        faults = [(fault.id, fault.rule, fault.is_armed) for fault in self._faults.listed if not fault.is_removed]
        return link.call(SET_FAULTS, {"faults": faults})

    # --- the requests seen -----------------------------------------------------------------------------------

    def requests(self, api: str | None = None, **filters: Unpack[RequestFilter]) -> list[SeenRequest]:
        """Returns the matching requests that brokers have read until now, in the order in which they began.

        :raises ValueError: no request could match
        """
        check_filters(filters)
        selector = Selector(api=api, **filters)
        check_selector(selector)
        self.call(FLUSH)
        with self._lock:
            requests = self._log.all()
        return [request for request in requests if selector.matches(request)]

    def forget_requests(self) -> None:
        """Forgets all requests that brokers have read until now."""
        self.call(FLUSH)
        with self._lock:
            self._log.forget()
            self._findings.clear()

    def findings(self) -> list[list[Any]]:
        """Returns the mistakes of clients that brokers had found at the last call of `requests`, and that are not
        forgotten.
        """
        with self._lock:
            return list(self._findings.values())

    def ended_count(self) -> int:
        """Returns how many requests have ever ended: the value of `after` that makes `follow` begin now."""
        with self._lock:
            return self._log.count

    def follow(self, after: int, timeout_s: float) -> tuple[int, list[SeenRequest]]:
        """Waits for requests to end. Returns them, and the value of `after` for the next call; begin with 0."""
        with self._lock:
            self._lock.wait_for(lambda: self._log.count > after, timeout_s)
            return self._log.count, self._log.ended_after(after)

    def subscribe(self, on_request: Callable[[SeenRequest], None]) -> Callable[[], None]:
        """Calls `on_request` with each request that ends, until the returned function is called.

        It is called from a thread of the server, one call at a time, and must neither wait nor call the server. When
        `requests` returns, it has been called for all that had ended.
        """

        def unsubscribe() -> None:
            with self._lock:
                self._subscribers = [subscriber for subscriber in self._subscribers if subscriber is not on_request]

        with self._lock:
            self._subscribers = [*self._subscribers, on_request]
        return unsubscribe

    # --- commands --------------------------------------------------------------------------------------------

    def call(
        self,
        command: str,
        arguments: dict[str, Any] | None = None,
        *,
        broker: int | None = None,
        timeout_s: float = CALL_SECONDS_MAX,
    ) -> dict[int, Any]:
        """Runs a command on one broker, or at the same time on all that are running. Returns the results by broker id.

        :raises NodeStateError: the one broker is down or paused
        :raises ClusterStateError: the command has failed
        :raises WaitTimeoutError: a broker has not answered
        """
        with self._lock:
            links = [link for link in self._links.connected() if broker in (None, link.broker_id)]
            links = [link for link in links if link.broker_id != REGISTRY_ID or command == FLUSH]  # it has no others
            replies = {link: link.call(command, arguments or {}) for link in links if not link.is_paused}
        results = self._links.wait(command, replies, timeout_s)
        if broker is not None and not results:
            raise NodeStateError(f"broker {broker} is down or paused")
        return results

    # --- messages of the brokers -----------------------------------------------------------------------------

    def _is_urgent(self) -> bool:
        return any(not fault.is_removed for fault in self._faults.listed)

    def _receive(self, link: BrokerLink, message: list[Any]) -> None:
        match message:
            case ["seen", request]:
                self._record(request_of(request))
            case ["ask", number, fault_ids, request, after_work]:
                self._answer(link, number, self._faults.decide(fault_ids, request_of(request), after_work=after_work))
            case ["reached", fault_id, request]:
                self._reach(fault_id, request_of(request))
            case ["finding", kind, client, _, facts] if len(self._findings) < _FINDINGS_MAX:
                self._findings[kind, client, facts.get("topic")] = message[1:]
            case ["done", number, result, error]:
                link.take_reply(number, result, error)
            case ["hello", broker_id, pid]:
                link.broker_id = broker_id
                link.pid = pid
                self._send_faults(link)

    def _answer(self, link: BrokerLink, number: int, hits: list[CountedFault]) -> None:
        link.send("hits", number, [(fault.id, fault.outage_end) for fault in hits])
        if not all(fault.is_armed for fault in hits):
            for other_link in self._links.connected():
                self._send_faults(other_link)  # so that the brokers stop asking about this fault

    def _reach(self, fault_id: int, request: SeenRequest) -> None:
        fault = self._faults[fault_id]
        fault.reached += 1
        fault.last_reached = request
        if fault.rule.action.holds and not fault.is_removed:
            fault.held[request.id] = request
        self._record(request)

    def _record(self, request: SeenRequest) -> None:
        if request.api == BUCKET or not self._log.add(request):  # no client has sent it
            return
        for subscriber in self._subscribers:
            try:
                subscriber(request)
            except Exception:  # a failing subscriber must not cost a broker its connection
                logger.exception("a subscriber to the requests of a test cluster has failed")

    def _lose(self, link: BrokerLink) -> None:
        if link.broker_id is None:
            return
        prefix = id_prefix(link.broker_id, link.pid)
        for request in self._log.interrupted(prefix):
            self._record(request)
        for fault in self._faults.listed:
            fault.held = {key: request for key, request in fault.held.items() if not key.startswith(prefix)}
