"""The broker's gRPC service without a network: tests call its methods, and name only the parts that they need."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from harness.fake_clock import FakeClock
from klamm.broker.replication.large_responses import LargeResponses
from klamm.broker.rpc.client_memory import GrpcMemory
from klamm.broker.rpc.service import BrokerService
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.cluster.image import MetadataImage
from klamm.node.security.authorization import Authorization

NOBODY: Any = None


class Refused(Exception):
    """The call was ended with an error."""


class Call:
    """Stands in for gRPC's context of one call."""

    def __init__(self, peer: str = "ipv4:127.0.0.1:5000") -> None:
        self._peer = peer

    def peer(self) -> str:
        return self._peer

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return ()

    def add_done_callback(self, _: Any) -> None:
        """Tests do not end their calls."""

    async def abort(self, status: Any, message: str, trailing: Any) -> None:
        del status, trailing
        raise Refused(message)


def open_authorizer() -> Authorizer:
    """Everybody may do everything."""
    return Authorizer(Authorization(), NOBODY, FakeClock())


def grpc_service(
    *,
    commands: Any = NOBODY,
    replica_manager: Any = NOBODY,
    producer_ids: Any = NOBODY,
    groups: Any = NOBODY,
    transactions: Any = NOBODY,
    marker_writer: Any = NOBODY,
    authorization: Authorization | None = None,
    image: Callable[[], MetadataImage] = NOBODY,
    quotas: ClientQuotas | None = None,
) -> BrokerService:
    """Without an `authorization` everybody may do everything; with one, the rules of `image` count."""
    authorizer = Authorizer(authorization or Authorization(), image, FakeClock())
    quotas = quotas or ClientQuotas(image or MetadataImage.empty, FakeClock())
    commands = commands or SimpleNamespace(image=image or MetadataImage.empty)
    if not hasattr(commands, "broker_id"):
        commands.broker_id = 1
    memory = GrpcMemory(getattr(replica_manager, "large_responses", None) or LargeResponses(FakeClock()))
    return BrokerService(
        commands,
        replica_manager,
        producer_ids,
        groups,
        transactions,
        marker_writer,
        authorizer,
        quotas,
        memory=memory,
        take_cut=None,
    )
