"""A broker as the metadata describe it: its id, its addresses, and whether it may lead (KIP-631). Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import override

from ..proto import metadata_pb2
from ..proto.identifiers import GRPC_LISTENER, NODES_LISTENER, BrokerEpoch, BrokerId


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A host and port that others can reach."""

    host: str
    port: int

    @override
    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class BrokerRegistration:
    """One broker's latest registration. Each start of the process makes a new one, with a higher epoch."""

    broker_id: BrokerId
    incarnation_id: bytes
    broker_epoch: BrokerEpoch
    endpoints: Mapping[str, Endpoint]
    rack: str | None
    fenced: bool
    in_controlled_shutdown: bool
    log_dir_id: bytes
    metadata_version: int = 0  # the newest level of metadata.version that it supports
    in_maintenance: bool = False  # leads nothing that another replica in sync can lead
    worker_of: BrokerId | None = None  # the broker that has started this one, on its own machine

    @property
    def node_id(self) -> BrokerId:
        """The `node.id` in its configuration file. Brokers with the same one fail together (rule 30)."""
        return self.broker_id if self.worker_of is None else self.worker_of

    @property
    def active(self) -> bool:
        """Fit to lead and to be in an ISR (KIP-841)."""
        return not self.fenced and not self.in_controlled_shutdown

    @property
    def endpoint_for_brokers(self) -> Endpoint | None:
        """Where other brokers reach it."""
        return self.endpoints.get(NODES_LISTENER) or self.endpoints.get(GRPC_LISTENER)

    def with_state(self, *, fenced: bool, in_controlled_shutdown: bool) -> BrokerRegistration:
        """Returns the same registration with other flags."""
        return replace(self, fenced=fenced, in_controlled_shutdown=in_controlled_shutdown)

    @classmethod
    def from_record(cls, record: metadata_pb2.RegisterBrokerRecord) -> BrokerRegistration:
        """Returns the registration that a record states."""
        return cls(
            broker_id=BrokerId(record.broker_id),
            incarnation_id=record.incarnation_id,
            broker_epoch=BrokerEpoch(record.broker_epoch),
            endpoints={entry.name: Endpoint(entry.host, entry.port) for entry in record.endpoints},
            rack=record.rack or None,
            fenced=record.fenced,
            in_controlled_shutdown=record.in_controlled_shutdown,
            log_dir_id=record.log_dir_id,
            metadata_version=record.metadata_version,
            in_maintenance=record.in_maintenance,
            worker_of=BrokerId(record.worker_of) if record.HasField("worker_of") else None,
        )

    def to_record(self) -> metadata_pb2.MetadataRecord:
        """Returns the record that states this registration in full."""
        return metadata_pb2.MetadataRecord(
            register_broker=metadata_pb2.RegisterBrokerRecord(
                broker_id=self.broker_id,
                incarnation_id=self.incarnation_id,
                broker_epoch=self.broker_epoch,
                endpoints=[
                    metadata_pb2.Endpoint(name=name, host=endpoint.host, port=endpoint.port)
                    for name, endpoint in self.endpoints.items()
                ],
                rack=self.rack or "",
                fenced=self.fenced,
                in_controlled_shutdown=self.in_controlled_shutdown,
                log_dir_id=self.log_dir_id,
                metadata_version=self.metadata_version,
                in_maintenance=self.in_maintenance,
                worker_of=self.worker_of,
            )
        )
