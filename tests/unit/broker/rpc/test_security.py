"""Only super users get what is stored of passwords, and only where nobody else can read it on the way."""

import asyncio
import logging
from types import SimpleNamespace
from typing import Any

import pytest
from harness.grpc_service import Call, Refused, grpc_service
from harness.metadata_cluster import cluster_of
from klamm.broker.rpc.service import BrokerService
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.node.security.authorization import Authorization
from klamm.proto import broker_pb2
from klamm.proto.command_pb2 import AlterScramCredentialsCommand

ANN = ScramCredential.of_password("ann", ScramMechanism.SCRAM_SHA_256, "secret", b"salt").to_message()
SUPER = Authorization(enabled=True, super_users=frozenset({"User:ANONYMOUS"}))


def service(authorization: Authorization) -> BrokerService:
    cluster = cluster_of(1)
    cluster.run(alter_scram_credentials=AlterScramCredentialsCommand(upsertions=[ANN]))
    commands: Any = SimpleNamespace(image=lambda: cluster.image)
    return grpc_service(commands=commands, authorization=authorization, image=lambda: cluster.image)


def export(authorization: Authorization, call: Any) -> list[Any]:
    request = broker_pb2.ExportScramCredentialsRequest(users=["ann", "nobody"])
    return list(asyncio.run(service(authorization).ExportScramCredentials(request, call)).credentials)


@pytest.mark.parametrize("peer", ["ipv4:127.0.0.1:5000", "ipv6:[::1]:5000", "unix:/run/klamm"])
def test_a_super_user_gets_them_and_the_log_says_so(peer: str, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO):
        assert export(SUPER, Call(peer)) == [ANN]
    (line,) = caplog.messages
    assert line.startswith("credentials_exported principal='User:ANONYMOUS' host=")
    assert line.endswith(" count=1")


@pytest.mark.parametrize(
    "authorization",
    [
        Authorization(),  # everybody may do everything, but not this
        Authorization(enabled=True, allows_without_entries=True),
    ],
)
def test_nobody_else_does(authorization: Authorization, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO), pytest.raises(Refused, match="only super users"):
        export(authorization, Call())
    assert caplog.messages[0].startswith("access_denied")


def test_they_do_not_cross_an_open_network() -> None:
    with pytest.raises(Refused, match="connect with TLS"):
        export(SUPER, Call("ipv4:10.0.0.7:5000"))
