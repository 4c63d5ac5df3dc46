"""Sends everything to a broker of Klamm, over Kafka's protocol and over gRPC."""

from typing import Final

from contract.access_by_request import over_grpc, over_kafka
from contract.access_by_request.kafka_requests import KAFKA_REQUESTS, MECHANISM
from contract.access_by_request.over_kafka import Listener
from contract.access_by_request.preparation import prepare
from contract.access_by_request.row import Outcomes
from klamm.client.security import Security
from klamm.deploy.local import LocalCluster

_SETTINGS: Final = {
    # TLS for hundreds of connections would take more time than all requests.
    "listener.security.protocol.map": "GRPC:SASL_SSL,KAFKA:SASL_PLAINTEXT",
    "listener.name.kafka.sasl.enabled.mechanisms": MECHANISM,
    # The member of a group sends no heartbeats, and must stay on a slow machine as well.
    "group.consumer.session.timeout.ms": "600000",
    "group.consumer.max.session.timeout.ms": "600000",
}


async def outcomes_of_klamm(cluster: LocalCluster) -> tuple[Outcomes, Outcomes]:
    """Over Kafka's protocol, and over gRPC.

    :param cluster: that of `new_cluster`, running
    """
    admin = cluster.client_settings("klamm", "admin")
    host, _, port = cluster.kafka_bootstrap_servers.rpartition(":")
    listener = Listener(host, int(port))
    async with listener.log_in(admin["sasl_plain_username"], admin["sasl_plain_password"]) as client:
        resources = await prepare(client, (*KAFKA_REQUESTS, *over_grpc.CALLS))
    security = Security(security_protocol=admin["security_protocol"], ssl_cafile=admin["ssl_cafile"])
    return (
        await over_kafka.outcomes(listener, KAFKA_REQUESTS, resources),
        await over_grpc.outcomes(cluster.bootstrap_servers, security, resources),
    )


def new_cluster() -> LocalCluster:
    """One node with users and permissions."""
    return LocalCluster(1, 1, combined=True, secure=True, broker_config=_SETTINGS)
