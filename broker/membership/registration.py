"""What a broker tells the controllers about itself when it registers (KIP-631)."""

from collections.abc import Mapping
from dataclasses import dataclass

from ...cluster.broker import Endpoint
from ...cluster.features import METADATA_VERSION
from ...proto import metadata_pb2
from ...proto.command_pb2 import Command, RegisterBrokerCommand
from ...proto.identifiers import NONE_ID, BrokerEpoch, BrokerId


@dataclass(frozen=True)
class Registration:
    """What a broker tells the controllers about itself when it registers."""

    broker_id: BrokerId
    incarnation_id: bytes
    cluster_id: str | None
    endpoints: Mapping[str, Endpoint]
    rack: str | None
    log_dir_id: bytes
    log_dir_lost: bool = False  # the operator says that the broker's former log folder is gone for good
    worker_of: BrokerId | None = None

    def command(self, previous: BrokerEpoch | None, killed: BrokerEpoch | None) -> Command:
        """Returns the command that registers the broker.

        See `BrokerLifecycle.start` for the epochs `previous` and `killed`.
        """
        return Command(
            register_broker=RegisterBrokerCommand(
                broker_id=self.broker_id,
                incarnation_id=self.incarnation_id,
                cluster_id=self.cluster_id or "",
                endpoints=[
                    metadata_pb2.Endpoint(name=name, host=endpoint.host, port=endpoint.port)
                    for name, endpoint in self.endpoints.items()
                ],
                rack=self.rack or "",
                previous_broker_epoch=NONE_ID if previous is None else previous,
                killed_broker_epoch=killed,
                log_dir_id=self.log_dir_id,
                keeps_last_copies=not self.log_dir_lost,
                metadata_version=METADATA_VERSION,
                worker_of=self.worker_of,
            )
        )
