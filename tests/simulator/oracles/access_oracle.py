"""Checks that brokers go by the rules of access that they have applied: rule 29, at each write and read of a client.

29  a client writes and reads if the rules allow it, and is refused if they do not

What the rules say is not asked of the code under test. It follows from the metadata that the controllers have committed
up to the offset that the broker acts on, and from the few forms that the rules have in a run (`access_faults.py`).
"""

from bisect import bisect_right
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from klamm.broker.access.partitions import ClientPartitions
from klamm.broker.access.view import ClientView
from klamm.broker.kafka.connection import Connection
from klamm.broker.replication.fetch import Reader
from klamm.broker.replication.produce import Appender
from klamm.broker.rpc.service import BrokerService
from klamm.cluster.image import MetadataImage
from klamm.cluster.security.access_rules import AccessRules
from klamm.cluster.security.acls import ANYTHING, AccessControlEntry, Operation, Permission
from klamm.cluster.topic_names import is_internal_topic
from klamm.proto.errors import ErrorCode
from simulator.oracles.breach import Report
from simulator.oracles.hooks import Hooks
from simulator.oracles.sight import acts_on, current_node_id

if TYPE_CHECKING:
    from simulator.oracles import Oracles


class CommittedRules:
    """The rules of access as of each offset of the metadata."""

    def __init__(self) -> None:
        self._begins = [0]
        self._entries: list[tuple[AccessControlEntry, ...]] = [()]
        self._last: AccessRules | None = None

    def committed(self, image: MetadataImage) -> None:
        """The controllers have committed the metadata below the end of `image`."""
        if image.access_rules is not self._last:
            self._last = image.access_rules
            self._begins.append(image.end_offset)
            self._entries.append(image.access_rules.entries)

    def allow(self, end_offset: int, host: str, operation: Operation, topic: str) -> bool:
        """True if a broker that has applied the metadata below `end_offset` may let a client do this."""
        entries = self._entries[bisect_right(self._begins, end_offset) - 1]
        return not any(
            entry.permission is Permission.DENY
            and entry.name == topic
            and entry.operation is operation
            and entry.host in (ANYTHING, host)
            for entry in entries
        )


class AccessOracle:
    """Knows whose request is being carried out, and sees what is appended, read and refused meanwhile."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._world = oracles.world
        self._report: Report = oracles.findings.report
        self._log_oracle = oracles.log_oracle
        self._rules = CommittedRules()
        self.committed = self._rules.committed
        self._host: str | None = None  # of the client whose request is being carried out
        hooks.around(Connection, "_begin", self._serve_kafka)
        hooks.around(Connection, "_finish", self._serve_kafka)
        hooks.around(BrokerService, "_start_produce", self._start_produce)
        hooks.around(BrokerService, "_fetch", self._fetch)
        hooks.after(Appender, "append", self._appended)
        hooks.after(Reader, "read", self._read)
        hooks.after(ClientPartitions, "produce_error", self._asked_to_write)
        hooks.after(ClientPartitions, "may_read", self._asked_to_read)

    # --- whose request it is ---------------------------------------------------------------------------------

    def _serve_kafka(self, serve: Callable[..., None], connection: Connection, *arguments: Any) -> None:
        """A request begins, or goes on after a wait."""
        self._serve(connection._dispatcher.client.host, lambda: serve(connection, *arguments))

    def _start_produce(
        self, start: Callable[..., Any], service: BrokerService, permissions: ClientPartitions, request: Any
    ) -> Any:
        return self._serve(permissions._client.identity.host, lambda: start(service, permissions, request))

    def _serve(self, host: str, work: Callable[[], Any]) -> Any:
        before, self._host = self._host, host
        try:
            return work()
        finally:
            self._host = before

    # --- what comes of it ------------------------------------------------------------------------------------

    async def _fetch(
        self, fetch: Callable[..., Awaitable[Any]], service: BrokerService, client: ClientView, *arguments: Any
    ) -> Any:
        response = await fetch(service, client, *arguments)
        host = client.client.host
        for partition in response.partitions:
            if partition.error_code == ErrorCode.NONE:
                self._check(host, Operation.READ, partition.topic, is_allowed=True)
        return response

    def _appended(self, _: Any, __: Appender, requests: Any, *___: Any, **____: Any) -> None:
        if self._host is not None:
            for request in requests:
                self._check(self._host, Operation.WRITE, request.topic, is_allowed=True)

    def _read(self, outcomes: Any, _: Reader, fetch: Any, *_client: Any, **_named: Any) -> None:
        if self._host is not None:
            for request, outcome in zip(fetch.partitions, outcomes, strict=True):
                if outcome.error is ErrorCode.NONE:
                    self._check(self._host, Operation.READ, request.topic, is_allowed=True)

    def _asked_to_write(self, refusal: Any, permissions: ClientPartitions, topic: str, *_: Any) -> None:
        if refusal is not None and refusal.error is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            self._check(permissions._client.identity.host, Operation.WRITE, topic, is_allowed=False)
            self._log_oracle.denied(current_node_id(), topic)

    def _asked_to_read(self, is_allowed: bool, permissions: ClientPartitions, topic: str) -> None:
        if not is_allowed:
            self._check(permissions._client.identity.host, Operation.READ, topic, is_allowed=False)

    def _check(self, host: str, operation: Operation, topic: str, *, is_allowed: bool) -> None:
        """The broker whose code is running has allowed or refused something."""
        if is_internal_topic(topic):
            return  # its coordinators write for clients
        broker = self._world.brokers[current_node_id()]
        end_offset = acts_on(broker)
        if self._rules.allow(end_offset, host, operation, topic) is not is_allowed:
            did = "let" if is_allowed else "did not let"
            self._report(
                29,
                f"{broker.name} {did} a client at {host} {operation.name.lower()} {topic}, against the rules of access "
                f"in the metadata below {end_offset}, which it has applied",
            )
