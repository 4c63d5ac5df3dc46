"""Sends requests to brokers: for metadata to the first one that responds, for other calls to a certain broker or to
any.

A broker can be down (it refuses connections), hang (it never responds) or be isolated from the cluster (its metadata is
old). Metadata is therefore requested from one broker, and then from another one if the first is slow. MetadataCache
ignores responses that are older than what it has.
"""

import asyncio
import logging
import math
import re
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from random import Random
from typing import Any, Final

from ...base.shielding import shielded
from ...base.timeouts import GrowingTimeouts
from ...proto.broker_pb2 import MetadataRequest, MetadataResponse
from ...proto.errors import (
    IllegalSaslStateError,
    IllegalStateError,
    KafkaError,
    NodeNotReadyError,
    SaslAuthenticationFailedError,
    UnsupportedSaslMechanismError,
)
from ...transport.cancellation import end_tasks
from ...transport.channels import window_for
from ...transport.node_network import SETUP_TIMEOUT_MS
from ..config import LOOPBACK_HOSTS, CommonConfig, parse_bootstrap_servers
from ..structs import BrokerAddress
from ..threads import in_thread
from .backoff import client_backoff
from .fixture_guard import FixtureGuard, WrongClusterError
from .metadata_cache import MetadataCache
from .system_clock import SystemClock
from .transport import NOT_GRPC, Channels, NotGrpcError, call
from .wait_log import CLUSTER, PATIENCE_MS, WaitLog

logger = logging.getLogger(__name__)


_METADATA_TIMEOUT_MS: Final = 1500
_SETUP_SHARE: Final = 6
"""Opening a connection may take a sixth of `request_timeout_ms`, if that is more than the default."""
_HEDGE_AFTER_S: Final = 0.1
"""If a broker has not returned its metadata after this time, another one is asked as well."""


_SHARE: Final = 5
"""A client that waits for new metadata spends at most one fifth of its time on processing it."""


class WrongPortError(NodeNotReadyError):
    """None of the bootstrap servers speaks gRPC, or tells its gRPC port. One that needs a login does not."""

    retriable = False


class LoginEndedError(NodeNotReadyError):
    """The brokers refuse a password that has worked before. It may work again, so clients retry."""


_NOT_LET_IN: Final = (IllegalSaslStateError, SaslAuthenticationFailedError, UnsupportedSaslMechanismError)
NEVER_CONNECTED: Final = (WrongPortError, WrongClusterError, *_NOT_LET_IN)
"""What `refresh` raises if the arguments of a new client are wrong, so that no retry helps."""
SET_TLS: Final = "set security_protocol"
"""The advice for a client without TLS. The `klamm` command has no such option, and replaces it."""
_NOT_KLAMM: Final = "if they are Apache Kafka's, use a Kafka client, because this one works only with Klamm"
_GRPC_PORT: Final = 9192
_DEFAULT_ADDRESS: Final = re.compile(r"(127\.0\.0\.1|localhost):(9092|9192)\b")
"""The Kafka or gRPC address of the first broker of `klamm up`."""


def _advice(message: str, *, has_tls: bool) -> str:
    """Returns what to do if no cluster runs, or if the port or the protocol is wrong. gRPC has only the symptom."""
    is_refused = "Connection refused" in message
    if is_refused and _DEFAULT_ADDRESS.search(message):
        return "; to start a cluster on this machine, run `klamm up`"
    if (is_refused or NOT_GRPC in message) and f":{_GRPC_PORT}" not in message:
        return f"; a broker's gRPC port is {_GRPC_PORT} unless it was changed"
    if not has_tls:
        is_closed = "Socket closed" in message or "reset by peer" in message
        return f"; if the brokers use TLS, {SET_TLS}; {_NOT_KLAMM}" if is_closed else ""
    if "local issuer" in message or "self signed" in message or "self-signed" in message:
        return "; set ssl_cafile to a file with the authority (CA) of the brokers' certificates"
    if "WRONG_VERSION_NUMBER" in message:
        return "; this port does not use TLS, so security_protocol must be PLAINTEXT or SASL_PLAINTEXT"
    return ""


class ClusterClient:
    """A client's view of the cluster. It runs on one event loop."""

    def __init__(self, config: CommonConfig, *, clock: SystemClock | None = None, random: Random | None = None) -> None:
        self.cache = MetadataCache()
        self.clock = clock or SystemClock()
        self.random = random or Random()
        setup_timeout_ms = max(SETUP_TIMEOUT_MS, config.request_timeout_ms // _SETUP_SHARE)
        window_bytes = window_for(config.receive_buffer_bytes or 0)
        guard = FixtureGuard(None if config.has_own_servers else ",".join(map(str, config.bootstrap_servers)))
        self.channels = Channels(config.client_id, config, setup_timeout_ms, config.kind, window_bytes, guard)
        self.waits = WaitLog(self.clock.monotonic_ms)
        self.timeouts = GrowingTimeouts()
        self.topics: set[str] | None = set()  # the topics to keep up to date; None: all
        self.on_change: list[Callable[[], None]] = []
        self.refreshed_at_ms = -1
        self.asked_at_ms = -1  # when the request of the last such refresh began
        self._update_took_ms = 0  # how long it took to process the last response
        self._config = config
        self._bootstrap_servers = config.bootstrap_servers
        self._refreshing: asyncio.Task[None] | None = None
        self._refresh_topics: set[str] | None = set()
        self._refresh_creates = False
        self._closed = self._has_warned_of_addresses = False
        self._last_asked: BrokerAddress | None = None
        self._last_answered: BrokerAddress | None = None

    async def close(self) -> None:
        """Cancels a running refresh and closes the channels."""
        self._closed = True
        await end_tasks(self._refreshing)
        self._refreshing = None  # its exception would keep a channel alive: see `fork.py`
        await self.channels.close()

    async def refresh(self, only: Collection[str] = (), *, every: bool = False, create: bool = False) -> None:
        """Requests metadata now. Simultaneous calls share a request. By default it covers the topics that are kept up
        to date, with `only` some, and with `every` all.

        A program that uses a thousand topics requests each of them on first use, and not all of them a thousand times
        (KIP-526). With `create`, missing topics are created if the cluster allows it.

        :raises KafkaError: no broker responds. This is logged here, so a caller that retries need not log it
        :raises WrongPortError: the bootstrap servers are for Kafka clients, and do not tell their gRPC ports
        :raises SaslAuthenticationFailedError: user or password are wrong, or the brokers ask for them
        :raises IllegalStateError: the client is closed
        """
        if self._closed:
            raise IllegalStateError("the client is closed; create a new one")
        topics = None if every else set(only) if only else self.topics
        while self._refreshing is not None and not self._refreshing.done():
            running = self._refreshing
            covers = self._refresh_topics is None or (topics is not None and self._refresh_topics >= topics)
            if covers and (self._refresh_creates or not create):
                await shielded(running)
                return
            await asyncio.wait([running])
        self._refresh_topics = topics
        self._refresh_creates = create
        self._refreshing = asyncio.get_running_loop().create_task(self._refresh(topics, create))
        await shielded(self._refreshing)

    async def refresh_within(self, timeout_ms: float, only: Collection[str] = ()) -> float:
        """Repeats `refresh` until it shows a running broker, and returns what the retries have left of the timeout.

        :raises KafkaError: the last error of `refresh`, or one that a retry would not fix
        """

        async def refresh() -> None:
            await self.refresh(only)
            if not self.cache.brokers:  # one that is starting responds before it is listed
                raise NodeNotReadyError("no broker is ready; see `klamm status`")

        return await self._until_ready(refresh, timeout_ms)

    async def _until_ready(self, refresh: Callable[[], Awaitable[None]], timeout_ms: float) -> float:
        """The first attempt is never cut short, and a successful one does not count: it may have to connect."""
        deadline_ms = self.clock.monotonic_ms() + timeout_ms
        try:
            await refresh()
            return timeout_ms
        except NodeNotReadyError as error:
            failure = error
        backoff = client_backoff(self.random)
        with suppress(TimeoutError):
            async with asyncio.timeout((deadline_ms - self.clock.monotonic_ms()) / 1000):
                while failure.retriable:
                    await asyncio.sleep(backoff.next_ms() / 1000)
                    try:
                        await refresh()
                        return max(1, deadline_ms - self.clock.monotonic_ms())
                    except NodeNotReadyError as error:
                        failure = error
        raise failure

    async def partition_counts(self) -> dict[str, int]:
        """Returns the number of partitions of each topic, and raises the errors of `refresh`.

        The topics are not cached, because nothing would keep them up to date.
        """
        response = await self._first_metadata(MetadataRequest(all_topics=True))
        return {topic.name: len(topic.partitions) for topic in response.topics if not topic.error_code}

    def pause_ms(self, wanted_ms: float) -> float:
        """Returns the delay before the next refresh: `wanted_ms`, or longer if there is much metadata.

        With thousands of partitions, a response costs the brokers and this client as much as the failover that it asks
        about.
        """
        return max(wanted_ms, _SHARE * self._update_took_ms)

    async def _refresh(self, topics: set[str] | None, create: bool) -> None:
        request = MetadataRequest(
            topics=sorted(topics or ()),
            all_topics=topics is None,
            allow_auto_topic_creation=create,
        )
        asked_at_ms = self.clock.monotonic_ms()
        response = await self._first_metadata(request)
        if topics is None or (self.topics is not None and topics >= self.topics):
            self.refreshed_at_ms = self.clock.monotonic_ms()
            self.asked_at_ms = asked_at_ms
        began_ms = self.clock.monotonic_ms()
        if self.cache.update(response, asked=topics):
            self._warn_of_shared_addresses()
            self.notify()
        self._update_took_ms = self.clock.monotonic_ms() - began_ms

    def _warn_of_shared_addresses(self) -> None:
        """Warns if brokers share an address. Calls to all but one of them would only time out, after minutes."""
        addresses = [BrokerAddress(broker.host, broker.port) for broker in self.cache.brokers.values()]
        if len(set(addresses)) < len(addresses) and not self._has_warned_of_addresses:
            self._has_warned_of_addresses = True
            logger.warning(
                "several brokers have the address %s, so this client reaches only one of them; give each a GRPC://host:"
                "port of its own in listeners and advertised.listeners",
                max(addresses, key=addresses.count),
            )

    def no_answer_yet(self) -> str:
        """Returns the reason for a timeout during the first request for metadata."""
        return f"no broker has answered yet at {', '.join(sorted(map(str, self._candidates())))}"

    def notify(self) -> None:
        """Tells the listeners that the cache has changed."""
        for listener in self.on_change:
            listener()

    async def _first_metadata(self, request: MetadataRequest) -> MetadataResponse:
        """Returns the first response of several brokers. Each is asked when the one before it is slow or has failed."""
        self.channels.guard.check()  # below, its error would look like an outage
        pending: set[asyncio.Task[tuple[BrokerAddress, MetadataResponse]]] = set()
        errors: list[KafkaError] = []
        candidates = self._candidates()
        try:
            for address in candidates:
                task = asyncio.ensure_future(self._metadata_of(address, request))
                task.add_done_callback(_take_note)  # avoids a warning if another broker has responded first
                pending.add(task)
                self._last_asked = address
                done, pending = await asyncio.wait(pending, timeout=_HEDGE_AFTER_S, return_when=asyncio.FIRST_COMPLETED)
                result = _outcome(done, errors)
                if result is not None:
                    self._last_answered, response = result
                    self.waits.ended(CLUSTER)
                    return response
            while pending:
                done, pending = await asyncio.wait(
                    pending, timeout=PATIENCE_MS / 1000, return_when=asyncio.FIRST_COMPLETED
                )
                if not done:
                    self._report_no_metadata(f"no broker responds at {', '.join(map(str, candidates))}")
                result = _outcome(done, errors)
                if result is not None:
                    self._last_answered, response = result
                    self.waits.ended(CLUSTER)
                    return response
        finally:
            for task in pending:
                task.cancel()
        is_kafka_port = not self.cache.brokers and any(isinstance(error, NotGrpcError) for error in errors)
        if is_kafka_port and await self._switch_to_grpc_ports():
            return await self._first_metadata(request)
        asked = ", ".join(str(address) for address in self._candidates())
        problem = "the login is refused" if isinstance(errors[-1], _NOT_LET_IN) else "no broker responds"
        message = f"{problem} at {asked}: {errors[-1]}"
        if not self.cache.brokers:
            message += _advice(message, has_tls=self._config.has_tls)
        if not self.cache.brokers and all(isinstance(error, NotGrpcError) for error in errors):
            raise WrongPortError(message)
        for error in errors:
            # With cached brokers the client has been let in before, and may be again.
            if isinstance(error, _NOT_LET_IN) and not self.cache.brokers:
                raise error
        self._report_no_metadata(message)
        if any(isinstance(error, SaslAuthenticationFailedError) for error in errors):
            raise LoginEndedError(message)
        raise NodeNotReadyError(message)

    def _report_no_metadata(self, reason: str) -> None:
        if self.channels.is_transferring:  # a broker evidently responds, and the metadata waits behind the records
            logger.debug("metadata_late_on_busy_link reason=%s", reason)
        else:
            self.waits.failed(CLUSTER, reason, at_once=True)

    async def _switch_to_grpc_ports(self) -> bool:
        """Replaces bootstrap servers for Kafka clients with their gRPC addresses. Returns whether they have changed."""
        if self._bootstrap_servers is not self._config.bootstrap_servers:
            return False
        from .kafka_port import grpc_servers  # most clients never need Kafka's messages, which are slow to import

        kafka_servers = ",".join(map(str, self._config.bootstrap_servers))
        try:
            servers = await in_thread(grpc_servers, kafka_servers, has_tls=self._config.has_tls)
        except NodeNotReadyError as error:
            logger.debug("grpc_port_not_found error=%s", error)
            return False
        if servers is None:
            return False
        self._bootstrap_servers = parse_bootstrap_servers(servers)
        await self.channels.close()  # gRPC would keep connecting to the Kafka ports
        return True

    async def _metadata_of(
        self, address: BrokerAddress, request: MetadataRequest
    ) -> tuple[BrokerAddress, MetadataResponse]:
        # A client's first request also waits for a connection and a login, and not every caller repeats it.
        first_ms = 2 * min(self.channels.setup_timeout_ms, self._config.request_timeout_ms)
        timeout_ms = _METADATA_TIMEOUT_MS if self.cache.brokers else max(first_ms, _METADATA_TIMEOUT_MS)
        address = self.channels.destination(address)
        response = await self.attempt(address, "GetMetadata", request, timeout_ms)
        self.channels.redirects = _redirects(address, response)
        return address, response

    async def attempt(
        self, address: BrokerAddress, name: str, request: Any, initial_ms: float, limit_ms: float = math.inf
    ) -> Any:
        """Makes a call that will be repeated if it fails. Its timeout grows from `initial_ms` up to `limit_ms`."""
        with self.timeouts.attempt((address, name), initial_ms) as attempt:
            return await call(getattr(self.channels.stub(address), name), request, min(attempt.timeout_ms, limit_ms))

    def _candidates(self) -> list[BrokerAddress]:
        """Returns the brokers to ask, each once. The one that was asked last comes last, so that a broker that is
        isolated is rarely asked twice in a row.
        """
        known = [BrokerAddress(broker.host, broker.port) for broker in self.cache.brokers.values()]
        self.random.shuffle(known)
        bootstrap = [address for address in self._bootstrap_servers if address not in known]
        addresses = list(dict.fromkeys(map(self.channels.destination, known + bootstrap)))
        if self._last_asked in addresses and len(addresses) > 1:
            addresses.remove(self._last_asked)
            addresses.append(self._last_asked)
        return addresses

    async def _live_first(self, timeout_ms: float) -> list[BrokerAddress]:
        """Returns the addresses of `_candidates`, beginning with one that is known to be alive."""
        if self._last_answered is None:
            await self._until_ready(self.refresh, timeout_ms)
        addresses = self._candidates()
        if self._last_answered in addresses:
            addresses.remove(self._last_answered)
            addresses.insert(0, self._last_answered)
        return addresses

    async def call_broker(
        self, broker_id: int, name: str, request: Any, timeout_ms: float, *, grows: bool = False
    ) -> Any:
        """Sends a request to one broker. For `grows`, see `attempt`.

        :raises NodeNotReadyError: the broker is unknown or not running
        """
        address = self.cache.address_of(broker_id)
        if address is None:
            raise NodeNotReadyError(f"broker {broker_id} is unknown or not running")
        return await self.attempt(address, name, request, timeout_ms, math.inf if grows else timeout_ms)

    async def call_any(self, name: str, request: Any, timeout_ms: float, *, attempt_ms: float | None = None) -> Any:
        """Sends a request that any broker can handle, and tries one broker after the other until the timeout.

        It starts with the broker that returned metadata last, because that one does not hang. After `attempt_ms` it
        continues with the next broker; use this only for requests that can safely be carried out twice.

        :raises KafkaError: the last failure, or one that a retry would not fix
        """
        deadline_ms = self.clock.monotonic_ms() + timeout_ms
        backoff = client_backoff(self.random)
        error: KafkaError = NodeNotReadyError("no broker could be reached")
        while True:
            try:
                for address in await self._live_first(deadline_ms - self.clock.monotonic_ms()):
                    remaining_ms = deadline_ms - self.clock.monotonic_ms()
                    if remaining_ms <= 0:
                        break
                    try:
                        response = await self.attempt(address, name, request, attempt_ms or remaining_ms, remaining_ms)
                        self._last_answered = address  # the one before may hang: the next call begins here
                        return response
                    except KafkaError as failure:
                        if not failure.retriable:
                            raise
                        logger.debug("call_failed call=%s broker=%s error=%s", name, address, failure)
                        error = failure
            except NodeNotReadyError as failure:
                if not failure.retriable:
                    raise
                error = failure
            self._last_answered = None
            wait_ms = backoff.next_ms()
            if self.clock.monotonic_ms() + wait_ms >= deadline_ms:
                raise error
            await asyncio.sleep(wait_ms / 1000)


def _redirects(answered_at: BrokerAddress, response: MetadataResponse) -> dict[BrokerAddress, BrokerAddress]:
    """Keeps a client at the address where a cluster's only node has answered.

    A broker in a container has one address for the host and another for other containers, but advertises only one.
    With several nodes, only the advertised addresses are safe, because the one in use may be a load balancer's.
    """
    advertised = [BrokerAddress(broker.host, broker.port) for broker in response.only_node]
    if answered_at in advertised:
        return {}
    if len(advertised) == 1:
        return {advertised[0]: answered_at}
    # Each worker has its own port, and the host in use may forward only one of them. So that host replaces only
    # localhost, which is of no use from elsewhere, and only if the ports keep their numbers on the way.
    if all(address.port != answered_at.port for address in advertised):
        return {}
    local = [address for address in advertised if address.host in LOOPBACK_HOSTS]
    return {address: BrokerAddress(answered_at.host, address.port) for address in local}


def _take_note(task: asyncio.Task[tuple[BrokerAddress, MetadataResponse]]) -> None:
    if not task.cancelled():
        task.exception()


def _outcome(
    done: set[asyncio.Task[tuple[BrokerAddress, MetadataResponse]]], errors: list[KafkaError]
) -> tuple[BrokerAddress, MetadataResponse] | None:
    """Returns the response, if there is one, and adds the failures to `errors`."""
    for task in done:
        failure = task.exception()
        if failure is None:
            return task.result()
        if not isinstance(failure, KafkaError):
            raise failure
        errors.append(failure)
    return None
