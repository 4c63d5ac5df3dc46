"""The registry as a process: waits for the cluster, loads the topic, serves the API, and says whether it can work."""

import asyncio
import logging
import ssl
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from starlette.types import ASGIApp

from ..base.background import keep_running, start_awaited
from ..node.monitoring.budget_metrics import budget_families
from ..node.monitoring.metrics import Family, counter, gauge
from ..node.process.log_format import report_waiting
from ..proto.client_warnings.libraries import KIT_CLIENT_PREFIX
from ..proto.errors import (
    ClusterAuthorizationFailedError,
    InvalidReplicationFactorError,
    KafkaConfigurationError,
    KafkaError,
)
from ..schemas.registry_client import NEARLY_FULL, REQUESTS_FAIL
from ..schemas.sandbox import Sandbox
from ..transport.cancellation import end_tasks
from .app import create_app
from .brokers import Brokers
from .cluster_log import ClusterLog
from .listener import Listeners
from .log import LogError, UnusableTopicError
from .logins import Logins
from .metrics import RequestMetrics, store_families
from .middleware import RequestMiddleware, with_cors, with_readiness
from .password_file import PasswordFile
from .permissions import ClusterAccess
from .settings import RegistrySettings
from .store import Store

if TYPE_CHECKING:
    from .faults import RegistryAgent

logger = logging.getLogger(__name__)

_RETRY_S: Final = 0.25
_FIRST_RETRY_S: Final = 0.02
_PATIENCE_S: Final = 3.0
"""How long brokers that start at the same time may need. Until then, the registry retries without a warning."""
_REMIND_S: Final = 30.0
_PROBE_S: Final = 2.0
_NO_DESCRIBE: Final = "the registry's user needs Describe on the cluster, to ask for its clients' permissions"


class RegistryServer:
    """A `Node` of node/process/node_main.py. Create it on its event loop."""

    failure: Final = None  # after the start, it waits out whatever goes wrong, and is not ready
    left_logs_open: Final = False

    def __init__(self, settings: RegistrySettings, control_socket: Path | None = None) -> None:
        """Creates the server. Only the registry of a test cluster has a `control_socket`."""
        self._agent: RegistryAgent | None = None
        if control_socket is not None:
            from .faults import RegistryAgent

            self._agent = RegistryAgent(control_socket)
            # Brokers neither show its requests to the test, nor inject faults into them.
            settings = replace(settings, client={**settings.client, "client_id": f"{KIT_CLIENT_PREFIX}-registry"})
        self._settings = settings
        self._brokers = Brokers(settings.client, settings.password_mechanism)
        has_file = settings.authentication == "BASIC"
        users = PasswordFile(settings.jaas_file, settings.realm, settings.roles) if has_file else None
        for remark in users.remarks if users else ():
            logger.warning("registry_password_file problem=%s", remark)
        self._logins = Logins(self._brokers, settings.cache_ms / 1000, users=users)
        log = ClusterLog(settings.client, settings.topic, settings.replication_factor or -1)
        self._store = Store(
            log,
            default_level=settings.compatibility,
            refuses_wrong_values=settings.refuses_wrong_values,
            bytes_max=settings.stored_bytes_max,
            user_bytes_max=settings.user_bytes_max,
        )
        self._sandbox = Sandbox()
        self._listeners = Listeners(settings)
        self._requests = RequestMetrics()
        self._stop = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._problem: str | None = "starting"
        self._failed_task_count = 0

    async def start_or_stop(self) -> str | None:
        """Starts the registry, unless it is told to stop first.

        :raises OSError, KafkaError: a port, a certificate, the login or the topic cannot be used
        """
        self._listeners.hold()
        self._sandbox.start()  # while the topic is loaded, so that the first schema need not wait for it
        loading = start_awaited(self._load())
        stopping = start_awaited(self.wait_for_stop())
        self._tasks += loading, stopping
        await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
        if self._stop.is_set():
            return None
        loading.result()
        self._warn_of_open_listeners()
        if self._agent is not None:
            await self._agent.start()
        app = self._app() if self._agent is None else self._agent.wrap(self._app())
        app = with_readiness(app, self.not_ready, self._warnings)
        self._listeners.serve(with_cors(app, self._settings))
        self._problem = None
        if not self._settings.is_open:
            self._tasks.append(keep_running(self._watch_brokers, name="watch-brokers"))
        return f"url={','.join(map(str, self._listeners.urls))}"

    def request_stop(self) -> None:
        self._stop.set()

    async def wait_for_stop(self) -> None:
        await self._stop.wait()

    async def stop(self) -> None:
        self._stop.set()
        await end_tasks(*self._tasks)
        if self._agent is not None:
            await self._agent.stop()  # first, because the listeners would wait for requests that a fault holds
        await self._listeners.stop()
        await asyncio.gather(self._store.close(), self._sandbox.close(), self._brokers.close())

    @property
    def problems(self) -> None:
        """A registry has no list of problems. It says at /readyz why it cannot serve."""
        return None

    def show_failed_tasks(self, names: Sequence[str]) -> None:
        """Counts them for the metrics. The registry stays ready, or one bug could take all instances out of service."""
        self._failed_task_count = len(names)

    def not_ready(self) -> str | None:
        if self._stop.is_set():
            return "stopping"
        unread = None if self._store.is_reachable else f"the topic {self._settings.topic} cannot be read"
        return self._problem or self._store.problem or unread

    def metrics(self) -> Iterator[Family]:
        yield gauge("klamm_registry_ready", "1 if /readyz says so.", int(self.not_ready() is None))
        yield gauge("klamm_registry_failed_tasks", "Background tasks that have failed lately.", self._failed_task_count)
        limits = self._listeners.limits
        yield gauge("klamm_registry_connections", "Open connections of clients.", limits.connections.total)
        yield from budget_families([limits.connections, limits.requests, limits.responses])
        yield counter("klamm_registry_failed_logins_total", "Logins that were refused.", self._logins.failures)
        yield from self._requests.families()
        yield from store_families(self._store)

    def _warnings(self) -> list[str]:
        conditions = {NEARLY_FULL: self._store.is_nearly_full(), REQUESTS_FAIL: self._requests.has_failed_recently()}
        return [name for name, holds in conditions.items() if holds]

    def _app(self) -> ASGIApp:
        settings = self._settings
        api = create_app(self._store, self._sandbox, ClusterAccess(self._brokers, settings.cache_ms / 1000))
        names = {*settings.host_names, *(listener.address.host.lower() for listener in settings.listeners)}
        return RequestMiddleware(api, self._logins_if_needed, names, self._requests)

    def _logins_if_needed(self) -> Logins | None:
        is_needed = self._brokers.is_secure or self._logins.users is not None
        return self._logins if is_needed and not self._settings.is_open else None

    async def _load(self) -> None:
        """Waits as long as it takes for a cluster that may come up, but not for settings that are wrong."""
        remind_at_s = patient_until_s = time.monotonic() + _PATIENCE_S
        while True:
            try:
                await self._brokers.probe(with_permissions=not self._settings.is_open)
                await self._store.start()
                return
            except ClusterAuthorizationFailedError as error:
                raise KafkaConfigurationError(f"{_NO_DESCRIBE} ({error}); add it with `klamm acls add`") from None
            except UnusableTopicError as error:
                raise KafkaConfigurationError(str(error)) from None
            except (KafkaError, LogError) as error:
                if isinstance(error, KafkaError) and not _may_pass(error):
                    raise KafkaConfigurationError(f"the cluster refuses the registry: {error}") from None
                self._problem = f"waiting for the cluster: {error}"
            if time.monotonic() >= remind_at_s:
                remind_at_s = time.monotonic() + _REMIND_S
                logger.warning("registry_waits reason=%s", self._problem)
                report_waiting(self._problem)
            await asyncio.sleep(_FIRST_RETRY_S if time.monotonic() < patient_until_s else _RETRY_S)

    async def _watch_brokers(self) -> None:
        """Probes the brokers regularly, and so also notices if the cluster begins to check ACLs."""
        while True:
            await asyncio.sleep(_PROBE_S)
            problem = None
            try:
                await self._brokers.probe(with_permissions=True)
            except ClusterAuthorizationFailedError:
                problem = _NO_DESCRIBE
            except KafkaError as error:
                problem = f"the brokers do not answer the registry: {error}"
            if problem is not None and self._problem is None:
                logger.warning("registry_not_ready reason=%s", problem)
            self._problem = problem

    def _warn_of_open_listeners(self) -> None:
        is_open = self._logins_if_needed() is None
        tls = self._settings.tls
        if is_open and "*" in self._settings.origins:
            logger.warning("registry_is_open_to_pages reason=any web page may use it through its visitor's browser")
        for url in self._listeners.urls:
            has_gate = url.scheme == "https" and tls is not None and tls.client_auth is ssl.CERT_REQUIRED
            if is_open and not has_gate and (self._brokers.is_secure or not url.address.is_loopback):
                logger.warning("registry_is_open url=%s reason=whoever reaches it may change and delete schemas", url)
            elif not is_open and url.scheme == "http" and not url.address.is_loopback:
                logger.warning("registry_without_tls url=%s reason=passwords can be read on the network", url)


def _may_pass(error: KafkaError) -> bool:
    """Returns True if the error may be temporary. While a cluster starts, it may have too few brokers for the topic."""
    return error.retriable or isinstance(error, InvalidReplicationFactorError)
