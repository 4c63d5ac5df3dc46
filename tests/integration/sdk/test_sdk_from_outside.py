"""The SDK reaches brokers in containers through their listener GRPC_EXTERNAL."""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import grpc
import pytest
from harness.free_ports import free_range
from harness.lone_node import node
from harness.samples import run_shell
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Consumer, Producer, SaslAuthenticationFailedError, TopicPartition
from klamm.proto.broker_pb2 import LoginRequest, MetadataRequest
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.transport.login_metadata import LoginMessage

ANN_MAY_LOG_IN = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="a-long-secret";'


def write_read_and_commit(**arguments: Any) -> None:
    with Producer(**arguments) as producer:
        producer.send("orders", b"lamp", partition=0)
    with Consumer("orders", group_id="billing", auto_offset_reset="earliest", **arguments) as consumer:
        assert next(consumer).value == b"lamp"
        consumer.commit()
        assert consumer.committed(TopicPartition("orders", 0)) == 1


def addresses(count: int) -> list[str]:
    first = free_range(count)
    return [f"127.0.0.1:{first + step}" for step in range(count)]


def test_a_client_outside_is_told_only_addresses_that_it_can_reach(tmp_path: Path) -> None:
    controller, inside, outside, kafka = addresses(4)
    settings = f"""
        controller.quorum.voters=1@{controller}
        listeners=CONTROLLER://{controller},GRPC://{inside},GRPC_EXTERNAL://{outside},KAFKA://{kafka}
        advertised.listeners=GRPC://127.0.0.2:1
        listener.security.protocol.map=GRPC_EXTERNAL:PLAINTEXT
    """
    with node(tmp_path, settings):
        write_read_and_commit(bootstrap_servers=kafka)
        assert "healthy" in run_shell(f"klamm status --wait --bootstrap-servers {outside}", tmp_path)
        for address, serves_nodes in ((inside, True), (outside, False)):
            with grpc.insecure_channel(address) as channel:
                status = channel.unary_unary("/klamm.v1.Replication/HighWatermarks").future(b"", timeout=WAIT_S).code()
            assert (status is not grpc.StatusCode.UNIMPLEMENTED) is serves_nodes


def test_clients_outside_log_in_while_those_inside_need_not(tmp_path: Path) -> None:
    controller, inside, outside = addresses(3)
    run_shell("klamm certs ca shop && klamm certs node 1 127.0.0.1", tmp_path)
    settings = f"""
        controller.quorum.voters=1@{controller}
        listeners=CONTROLLER://{controller},GRPC://{inside},GRPC_EXTERNAL://{outside}
        listener.security.protocol.map=GRPC_EXTERNAL:SASL_SSL
        listener.name.grpc_external.ssl.keystore.location={tmp_path}/certs/node-1.pem
        socket.connection.setup.timeout.ms=2000
    """
    tls: dict[str, Any] = {"bootstrap_servers": outside, "ssl_cafile": tmp_path / "certs/ca.pem"}
    login = {"sasl_mechanism": "SCRAM-SHA-512", "sasl_plain_username": "ann", "sasl_plain_password": "a-long-secret"}
    with node(tmp_path, settings), Admin(bootstrap_servers=inside) as admin:
        admin.set_password("ann", "a-long-secret")
        [before] = admin.list_connections().connections
        with pytest.raises(SaslAuthenticationFailedError):
            write_read_and_commit(security_protocol="SSL", **tls)
        write_read_and_commit(security_protocol="SASL_SSL", **tls, **login)

        # The broker closes a connection that does not log in, but not the older one at the open listener.
        states: list[grpc.ChannelConnectivity] = []
        with grpc.secure_channel(outside, grpc.ssl_channel_credentials(tls["ssl_cafile"].read_bytes())) as channel:
            channel.subscribe(states.append, try_to_connect=True)
            wait_for(lambda: grpc.ChannelConnectivity.READY in states[:-1])
            channel.unsubscribe(states.append)
        # The broker notices closed connections only from time to time.
        wait_for(lambda: [connection.port for connection in admin.list_connections().connections] == [before.port])


def test_a_login_at_one_listener_does_not_open_the_other(tmp_path: Path) -> None:
    controller, inside, outside = addresses(3)
    with TemporaryDirectory() as sockets:  # the path of a socket must be short
        settings = f"""
            controller.quorum.voters=1@{controller}
            listeners=CONTROLLER://{controller},GRPC://{inside},GRPC_EXTERNAL://{outside}
            listener.security.protocol.map=GRPC:SASL_PLAINTEXT,GRPC_EXTERNAL:SASL_PLAINTEXT
            node.socket.dir={sockets}
            sasl.enabled.mechanisms=PLAIN
            sasl.plain.without.tls.enable=true
            listener.name.grpc.plain.sasl.jaas.config={ANN_MAY_LOG_IN}
            listener.name.grpc_external.plain.sasl.jaas.config={ANN_MAY_LOG_IN}
        """
        with node(tmp_path, settings), grpc.insecure_channel(inside) as first, grpc.insecure_channel(outside) as second:
            stubs = [BrokerStub(first), BrokerStub(second)]
            password = LoginMessage("PLAIN", b"\0ann\0a-long-secret").metadata()
            for issuer in stubs:
                token = issuer.Login(LoginRequest(), metadata=password, timeout=WAIT_S).token
                bearer = [("authorization", f"Bearer {token}")]
                for stub in stubs:
                    status = stub.GetMetadata.future(MetadataRequest(), metadata=bearer, timeout=WAIT_S).code()
                    assert status is (grpc.StatusCode.OK if stub is issuer else grpc.StatusCode.UNAUTHENTICATED)


def test_a_port_without_tls_cannot_send_a_command_with_tls_to_another_host(tmp_path: Path) -> None:
    controller, inside, kafka = addresses(3)
    settings = f"""
        controller.quorum.voters=1@{controller}
        listeners=CONTROLLER://{controller},GRPC://{inside},KAFKA://{kafka}
        advertised.listeners=GRPC://127.0.0.2:1
    """
    (tmp_path / "client.properties").write_text("security.protocol=SSL\n")
    command = f"KLAMM_CLIENT_CONFIG=client.properties klamm topics list --bootstrap-servers {kafka} 2>&1 || true"
    with node(tmp_path, settings):
        output = run_shell(command, tmp_path)
    assert "127.0.0.2" not in output
    assert "127.0.0.1:1" in output.split()
