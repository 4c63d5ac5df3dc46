"""Serves a node's metrics and health over HTTP, and adds the metrics of its process."""

import logging
import platform
import resource
import time
from collections.abc import Iterable, Iterator
from typing import Final

from ... import __version__
from ...base.build_info import BUILD
from ...transport.tls.certificates import first_expiries
from ..process.memory_scale import MEMORY_SCALE
from ..process.pauses import PAUSES
from ..process.process_watch import count_descriptors
from .config import MonitoringConfig
from .dialect import translated
from .http_listener import HttpListener, HttpListenerError, Monitored
from .metrics import Family, Sample, counter, gauge, label

logger = logging.getLogger(__name__)
_PERIOD_S: Final = 1.0


class Monitor:
    """Lives as long as the process. It answers from the first moment, so a slow start does not look like a hang."""

    def __init__(self, config: MonitoringConfig, node: Monitored) -> None:
        self._config = config
        self._node = node
        self._process = ProcessMetrics()
        self._listener = HttpListener(self, config.access)
        self.address = ""
        """Where it listens, or empty."""

    async def start(self) -> None:
        """Starts the HTTP listener, if one is configured.

        :raises HttpListenerError: it cannot listen at the address in the configuration file
        """
        if self._config.listen is None:
            return
        if (reason := self._config.access.why_unreadable()) is not None:
            logger.warning("metrics_refused reason=%s; see docs/operations/monitoring.md", reason)
        try:
            self.address = str(await self._listener.start(self._config.listen))
        except HttpListenerError as error:
            if self._config.must_listen:
                raise
            logger.warning("no_metrics error=%s", error)

    async def stop(self) -> None:
        await self._listener.stop()

    def metrics(self) -> Iterable[Family]:
        return translated(self._all(), self._config.dialect)

    def _all(self) -> Iterator[Family]:
        yield from self._process.families()
        yield from self._node.metrics()

    def not_ready(self) -> str | None:
        return self._node.not_ready()


class ProcessMetrics:
    """The metrics of the process itself. Create it on the thread of the event loop, when the process starts."""

    def __init__(self) -> None:
        self._started_at = time.time()
        self._measured_s = time.monotonic()
        self._cpu_s = time.thread_time()
        self._idle = 1.0

    def idle(self) -> float:
        """Returns the share of time in which the event loop has waited since the last call, from 0 to 1.

        Calls within a second of each other return the same.
        """
        now_s = time.monotonic()
        cpu_s = time.thread_time()
        if now_s - self._measured_s >= _PERIOD_S:
            self._idle = max(0.0, 1 - (cpu_s - self._cpu_s) / (now_s - self._measured_s))
            self._measured_s = now_s
            self._cpu_s = cpu_s
        return self._idle

    def families(self) -> Iterator[Family]:
        import psutil  # imported here, because it would slow down the start of every node

        usage = resource.getrusage(resource.RUSAGE_SELF)
        memory = psutil.Process().memory_info()
        labels = (label("version", __version__), label("build", BUILD), label("python", platform.python_version()))
        yield gauge("klamm_build_info", "The version and the build of Klamm. Always 1.", Sample(1, ",".join(labels)))
        yield counter("process_cpu_seconds_total", "Processor time of the node.", usage.ru_utime + usage.ru_stime)
        yield gauge("process_resident_memory_bytes", "Memory of the node.", memory.rss)
        yield gauge("process_virtual_memory_bytes", "Address space of the node.", memory.vms)
        if MEMORY_SCALE.limit_bytes is not None:
            yield gauge("klamm_memory_limit_bytes", "The memory limit at the node's start.", MEMORY_SCALE.limit_bytes)
        yield gauge("klamm_memory_buffer_factor", "Below 1 if the memory limit shrinks buffers.", MEMORY_SCALE.factor)
        yield gauge("process_start_time_seconds", "When the node started, in Unix time.", self._started_at)
        yield gauge("process_open_fds", "Open file descriptors.", count_descriptors())
        yield gauge(
            "process_max_fds", "The limit on open file descriptors.", resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        )
        if disk := _disk_bytes():
            read, written = disk
            yield counter("kafka_server_kafkaserver_linux_disk_read_bytes", "Bytes read from disks.", read)
            yield counter("kafka_server_kafkaserver_linux_disk_write_bytes", "Bytes written to disks.", written)
        expiries = first_expiries().items()
        yield gauge(
            "klamm_certificate_expiry_seconds",
            "When a certificate in use expires, in Unix time.",
            *(Sample(expiry.expires_at_s, label("file", name)) for name, expiry in expiries),
        )
        yield gauge(
            "klamm_certificate_lifetime_seconds",
            "For how long that certificate was issued.",
            *(Sample(expiry.lifetime_s, label("file", name)) for name, expiry in expiries),
        )
        yield from PAUSES.families()
        idle = self.idle()
        for name in (
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        ):
            yield gauge(name, "The share of time in which the event loop waits, from 0 to 1.", idle)


def _disk_bytes() -> tuple[int, int] | None:
    """Returns the numbers of bytes read and written, or None if the system does not report them."""
    import psutil

    read_counters = getattr(psutil.Process(), "io_counters", None)  # macOS has none
    try:
        counters = None if read_counters is None else read_counters()
    except psutil.Error, OSError:  # containers may forbid it
        return None
    return None if counters is None else (counters.read_bytes, counters.write_bytes)
