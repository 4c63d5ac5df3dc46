"""The parts of a running broker that take new settings, and which of them each takes (`dynamic_config.py`)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from ...transport.tls.certificates import Certificates
from ..groups.coordinator import GroupCoordinator
from ..kafka.listener import KafkaListener
from ..listeners import ListenerConfig
from ..log.disks.log_dirs import LogDirs
from ..rpc.connection_watch import ConnectionWatch
from .config import BrokerConfig


@dataclass(frozen=True, slots=True)
class ReconfigurableParts:
    """To make another setting dynamic, add its name to cluster/dynamic_keys.py, and hand its value over here."""

    kafka: KafkaListener | None
    grpc_certificates: Mapping[str, Certificates]  # by the names of the listeners with TLS
    grpc_connections: ConnectionWatch
    log_dirs: LogDirs
    groups: GroupCoordinator

    def prepare(self, config: BrokerConfig, *, reads_stores: bool) -> Callable[[], None]:
        """Implements `dynamic_config.Prepare`."""
        kafka = None
        if self.kafka is not None and config.kafka is not None:
            kafka = self.kafka.prepare(config.kafka, reads_stores=reads_stores)
        certificates = {
            listener.name: self._new_grpc_certificates(listener, reads_stores) for listener in config.grpc_listeners
        }

        def commit() -> None:
            if kafka is not None:
                kafka()
            for name, new in certificates.items():
                if new is not None:
                    self.grpc_certificates[name].adopt(new)
            self.grpc_connections.reconfigure(config.grpc_limits)
            self.log_dirs.reconfigure(config.log_cleaner, config.producer_id_expiration_ms)
            self.groups.settings.reconfigure(config.groups)

        return commit

    def _new_grpc_certificates(self, listener: ListenerConfig, reads_stores: bool) -> Certificates | None:
        old = self.grpc_certificates.get(listener.name)
        tls = listener.security.tls
        if old is None or tls is None or (tls.files == old.files and not reads_stores):
            return None
        from ...transport.tls.grpc_credentials import check_key

        new = tls.open(replacing=old)
        check_key(new.last_seen)
        return new
