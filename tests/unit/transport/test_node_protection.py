"""Nodes that have the security settings of a file of Apache Kafka serve each other, and no stranger."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import grpc
import grpc.aio
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from harness.free_ports import free_range
from klamm.controller import first_start
from klamm.controller.config import ControllerConfig
from klamm.node.security.authorization import Authorization
from klamm.node.security.jaas import modules_text, plain_module
from klamm.node.settings.node_config import Address
from klamm.node.settings.node_network_keys import open_network_remarks
from klamm.node.settings.node_protection_keys import node_protections, prefix_of
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.controller_pb2_grpc import ControllerServicer, ControllerStub, add_ControllerServicer_to_server
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport import channels, node_protection
from klamm.transport.node_identity import NodeRole
from klamm.transport.node_network import TCP, NodeNetwork
from klamm.transport.node_protection import login_token
from klamm.transport.tls import server_identities
from klamm.transport.tls.authority import CertificateAuthority

CA, OTHER_CA = (CertificateAuthority.create(name, time.time()) for name in ("CA", "Other CA"))
HOST = "127.0.0.1"
SERVED, DENIED, NO_CONNECTION = grpc.StatusCode.OK, grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAVAILABLE
AUTHORIZATION = Authorization(True, frozenset({"User:two", "User:CN=two"}))
REGISTRATION = Command(register_broker={"broker_id": 7})
REQUIRED = {"ssl.client.auth": "required"}


@pytest.fixture(autouse=True)
def patient_look_ups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server_identities, "_TIMEOUT_S", 600.0)
    monkeypatch.setattr(server_identities, "_RECHECK_TIMEOUT_S", 600.0)


def login(user: str = "one", password: str = "1") -> dict[str, str]:
    module = plain_module({"one": "1", "two": "2", "client": "3"}, username=user, password=password)
    return {"sasl.jaas.config": modules_text([module])}


def stores(name: str | None = "one", host: str = HOST, issuer: CertificateAuthority = CA) -> dict[str, str]:
    found = {"ssl.truststore.certificates": CA.certificate.decode()}
    if name is not None:
        key, begin, rest = issuer.issue(name, hosts=[host]).decode().partition("-----BEGIN CERTIFICATE")
        found |= {"ssl.keystore.key": key, "ssl.keystore.certificate.chain": begin + rest}
    return found


def network(protocol: str, settings: Mapping[str, str], role: NodeRole = NodeRole.BROKER) -> NodeNetwork:
    """That of a process of its own."""
    node_protection._own_key.cache_clear()
    prefix = prefix_of(NodeRole.CONTROLLER)
    properties = {prefix + key: value for key, value in {"security.protocol": protocol, **settings}.items()}
    return NodeNetwork(protections=node_protections(properties, AUTHORIZATION, role))


class Servicer(ControllerServicer):
    async def Submit(self, request: Command, context: Any) -> CommandResponse:
        return CommandResponse()


async def submit(channel: grpc.aio.Channel, command: Command = REGISTRATION) -> grpc.StatusCode:
    stub: Any = ControllerStub(channel)
    try:
        await stub.Submit(command)
    except grpc.aio.AioRpcError as error:
        return error.code()
    return SERVED


async def serve(own: NodeNetwork, address: str = f"{HOST}:0") -> tuple[grpc.aio.Server, str]:
    server = channels.controller_server(own)
    add_ControllerServicer_to_server(Servicer(), server)
    port = channels.open_node_port(server, address, own, NodeRole.CONTROLLER)
    await server.start()
    return server, f"{HOST}:{port}"


async def outcomes(own: NodeNetwork, *callers: NodeNetwork, command: Command = REGISTRATION) -> list[grpc.StatusCode]:
    server, address = await serve(own)
    codes = []
    for caller in callers:
        async with channels.controller_channel(address, caller) as channel:
            codes.append(await submit(channel, command))
    await server.stop(None)
    return codes


@pytest.mark.job("slow")
@pytest.mark.parametrize("protocol", ["SASL_PLAINTEXT", "SASL_SSL"])
async def test_with_sasl_a_node_is_who_has_its_password_or_that_of_a_super_user(protocol: str) -> None:
    own = network(protocol, login() | stores())
    logins = (login(), login("two", "2"), login("one", "guess"), login("client", "3"))
    callers = [network(protocol, each | stores(None)) for each in logins]
    assert await outcomes(own, *callers, TCP) == [SERVED, SERVED, DENIED, DENIED, NO_CONNECTION]
    assert own.impostors(NodeRole.CONTROLLER) is None and own.impostors(NodeRole.BROKER) == "whoever reaches"


@pytest.mark.job("slow")
async def test_where_everybody_may_do_what_has_no_acl_the_names_of_nodes_may_differ_in_a_number() -> None:
    settings = {"security.protocol": "SSL"} | stores("kafka-1") | REQUIRED
    properties = {prefix_of(NodeRole.CONTROLLER) + key: value for key, value in settings.items()}
    callers = [network("SSL", stores(name) | REQUIRED) for name in ("kafka-2", "client-2")]
    for is_open, expected in ((True, SERVED), (False, DENIED)):
        protections = node_protections(properties, Authorization(True, frozenset(), is_open), NodeRole.CONTROLLER)
        own = NodeNetwork(protections=protections)
        assert await outcomes(own, *callers) == [expected, DENIED]
        assert (own.impostors(NodeRole.CONTROLLER) is not None) is is_open


@pytest.mark.job("slow")
async def test_where_nodes_are_super_users_a_client_with_another_number_is_no_node() -> None:
    settings = {"security.protocol": "SSL"} | stores("host-1") | REQUIRED
    properties = {prefix_of(NodeRole.CONTROLLER) + key: value for key, value in settings.items()}
    authorization = Authorization(True, frozenset({"User:CN=host-1", "User:CN=host-2"}), True)
    own = NodeNetwork(protections=node_protections(properties, authorization, NodeRole.CONTROLLER))
    callers = [network("SSL", stores(name) | REQUIRED) for name in ("host-2", "host-17")]
    assert await outcomes(own, *callers) == [SERVED, DENIED]
    assert own.impostors(NodeRole.CONTROLLER) is None


async def test_an_empty_controller_answers_with_the_protection_of_controllers() -> None:
    own, caller = (network("SASL_PLAINTEXT", login()) for _ in range(2))
    text = f"node.id=3\nmetadata.log.dir=/a\ncontroller.quorum.voters=3@{HOST}:{free_range(1)}"
    config = replace(ControllerConfig.parse(text), network=own)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(first_start, "RESPONSE_SECONDS", 600.0)
        server = await first_start._answer_as_empty(config)
        assert await first_start.ask(config.listen, caller) is not None
        await server.stop(None)


def test_without_stores_no_two_processes_have_a_key_or_an_authority_in_common() -> None:
    one, other = (network("SASL_PLAINTEXT", login()).protections[NodeRole.CONTROLLER] for _ in range(2))
    assert one.certificates.current.key_store != other.certificates.current.key_store
    assert one.certificates.current.trust_store is None


@pytest.mark.hole("31-false-server")
async def test_the_token_that_a_false_server_gets_is_good_at_no_node() -> None:
    own, caller, false = (network("SASL_PLAINTEXT", login("one", password)) for password in ("1", "1", "guess"))
    protection = caller.protections[NodeRole.CONTROLLER]

    async def token_shown_to(called: NodeNetwork) -> str:
        server, address = await serve(called)
        async with channels.controller_channel(address, caller):
            token = protection.caller_side(address, protection.certificates.current).token
        await server.stop(None)
        assert token is not None
        return token

    why_refused = own.protections[NodeRole.CONTROLLER].why_refused
    assert why_refused(None, await token_shown_to(own)) is None
    assert why_refused(None, await token_shown_to(false)) is not None
    assert why_refused(None, login_token("one", "1")) is not None


@pytest.mark.job("slow")
async def test_a_node_is_reached_after_a_restart_with_its_new_key(caplog: pytest.LogCaptureFixture) -> None:
    """By a channel that stays open after some calls, and by one for a single call at once."""
    lasting, single, before, after = (network("SASL_PLAINTEXT", login()) for _ in range(4))

    async def single_call(address: str) -> grpc.StatusCode:
        async with channels.controller_channel(address, single) as channel:
            return await submit(channel)

    server, address = await serve(before, f"{HOST}:{free_range(1)}")
    async with channels.controller_channel(address, lasting) as channel, asyncio.timeout(120):
        assert (await submit(channel), await single_call(address)) == (SERVED, SERVED)
        await server.stop(None)
        server, _ = await serve(after, address)
        assert await single_call(address) == SERVED
        while await submit(channel) != SERVED:  # noqa: ASYNC110 (callers try again like this)
            await asyncio.sleep(0.01)
    await server.stop(None)
    assert "tls_connection_failed" not in caplog.text


@pytest.mark.job("slow")
async def test_a_certificate_does_not_replace_a_password_nor_the_other_way_round() -> None:
    own = network("SASL_SSL", login() | stores() | REQUIRED)
    callers = (own, network("SSL", stores()), network("SASL_SSL", login() | stores(None)))
    assert await outcomes(own, *callers) == [SERVED, DENIED, NO_CONNECTION]


@pytest.mark.job("slow")
async def test_with_an_authorizer_the_certificate_of_a_client_is_not_that_of_a_node() -> None:
    own = network("SSL", stores() | REQUIRED)
    callers = [network("SSL", stores(name)) for name in ("one", "two", "client", None)]
    assert await outcomes(own, *callers) == [SERVED, SERVED, DENIED, NO_CONNECTION]
    assert own.impostors(NodeRole.CONTROLLER) is None


@pytest.mark.job("slow")
async def test_callers_need_a_certificate_also_where_kafka_would_ask_for_none() -> None:
    own = network("SSL", stores())
    callers = [network("SSL", each) for each in (stores("three"), stores(None), stores(issuer=OTHER_CA))]
    assert await outcomes(own, *callers) == [SERVED, NO_CONNECTION, NO_CONNECTION]
    assert "any certificate" in str(own.impostors(NodeRole.CONTROLLER))


async def test_what_no_node_may_ask_for_stays_refused() -> None:
    own = network("SASL_PLAINTEXT", login())
    assert await outcomes(own, own, command=Command(become_controller={})) == [DENIED]


@pytest.mark.job("slow")
async def test_a_server_must_have_a_trusted_certificate_for_its_host() -> None:
    caller = network("SASL_SSL", login() | stores(None))
    for settings in (stores(host="elsewhere"), stores(issuer=OTHER_CA)):
        assert await outcomes(network("SASL_SSL", login() | settings), caller) == [NO_CONNECTION]


@pytest.mark.job("slow")
async def test_without_endpoint_identification_a_trusted_certificate_may_name_any_host() -> None:
    """From the first call on: a new controller that gets no answer believes that the quorum is new, too."""
    caller = network("SASL_SSL", login() | stores(None) | {"ssl.endpoint.identification.algorithm": ""})
    for issuer, expected in ((CA, SERVED), (OTHER_CA, NO_CONNECTION)):
        assert await outcomes(network("SASL_SSL", login() | stores(host="elsewhere", issuer=issuer)), caller) == [
            expected
        ]


def test_a_node_whose_certificate_others_would_refuse_does_not_start() -> None:
    with pytest.raises(KafkaConfigurationError, match="other nodes would refuse this certificate"):
        network("SSL", stores(issuer=OTHER_CA) | REQUIRED)
    with pytest.raises(KafkaConfigurationError, match="other nodes would refuse this certificate"):
        network("SSL", stores("CA", issuer=OTHER_CA) | REQUIRED)
    with pytest.raises(KafkaConfigurationError, match=r"set ssl\.keystore\.location"):
        network("SSL", stores(None), NodeRole.CONTROLLER)


@pytest.mark.job("slow")
async def test_with_the_subject_of_its_authority_a_node_serves_those_with_its_key_store() -> None:
    name, now, day = x509.Name.from_rfc4514_string("CN=same"), datetime.now(UTC), timedelta(days=1)
    root, stranger, one, two = (ec.generate_private_key(ec.SECP256R1()) for _ in range(4))

    def certificate(key: Any, signer: Any) -> str:
        builder = x509.CertificateBuilder(name, name, key.public_key(), 1 + id(key), now - day, now + day)
        builder = builder.add_extension(x509.BasicConstraints(key is root, None), True)
        return builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()

    def settings(key: Any, signer: Any = root) -> dict[str, str]:
        text = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return REQUIRED | {
            "ssl.keystore.key": text.decode(),
            "ssl.keystore.certificate.chain": certificate(key, signer),
            "ssl.truststore.certificates": certificate(root, root),
            "ssl.endpoint.identification.algorithm": "",
        }

    own = network("SSL", shared := settings(one))
    assert await outcomes(own, network("SSL", shared), network("SSL", settings(two))) == [SERVED, NO_CONNECTION]
    assert "another subject" in open_network_remarks(own, NodeRole.CONTROLLER, Address(HOST, 1))[0]
    with pytest.raises(KafkaConfigurationError, match="other nodes would refuse this certificate"):
        network("SSL", settings(one, signer=stranger))
