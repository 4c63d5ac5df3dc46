"""Brokers whose event loop is held up, as by a busy disk. They run on the test's own loop, which the test blocks."""

import time
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path

from harness.fake_controllers import until
from harness.waiting import PROMPT_S, wait_for
from integration.controller_processes import ControllerProcesses
from klamm.broker.server import BrokerServer
from klamm.broker.settings.config import BrokerConfig
from klamm.transport.tls.authority import CertificateAuthority

WITHOUT_GRACE, SHORT_GRACE, LONG_GRACE = 1, 2, 3
GRACES_MS = {WITHOUT_GRACE: 0, SHORT_GRACE: 2_000, LONG_GRACE: 600_000}


def certificates(folder: Path, authority: CertificateAuthority, role: str, node_id: int) -> dict[str, str]:
    """The settings of one node."""
    key_store, trust_store = folder / f"{role}-{node_id}.pem", folder / "ca.pem"
    key_store.write_bytes(authority.issue(role, hosts=["127.0.0.1"], uris=[f"klamm://test/{role}/{node_id}"]))
    trust_store.write_bytes(authority.certificate)
    return {
        "listener.name.nodes.ssl.keystore.location": str(key_store),
        "listener.name.nodes.ssl.truststore.location": str(trust_store),
    }


def broker(folder: Path, broker_id: int, controller_port: int, settings: Mapping[str, str]) -> BrokerServer:
    properties = {
        "node.id": str(broker_id),
        "listeners": "GRPC://127.0.0.1:0,NODES://127.0.0.1:0",
        "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller_port}",
        "log.dirs": str(folder / f"broker-{broker_id}"),
        "broker.stall.grace.ms": str(GRACES_MS[broker_id]),
        **settings,
    }
    return BrokerServer(BrokerConfig.from_properties(properties))


async def test_a_stalled_broker_is_fenced_only_after_its_grace(tmp_path: Path) -> None:
    authority = CertificateAuthority.create("Test CA", time.time())

    with ControllerProcesses(tmp_path, 1, **certificates(tmp_path, authority, "controller", 0)) as quorum:
        (controller,) = quorum.nodes
        async with AsyncExitStack() as running:
            servers = []
            for broker_id in GRACES_MS:
                settings = certificates(tmp_path, authority, "broker", broker_id)
                servers.append(broker(tmp_path, broker_id, controller.port, settings))
                running.push_async_callback(servers[-1].stop)
                await servers[-1].start()
            await until(lambda: all(server.not_ready() is None for server in servers))
            before = len(controller.log())

            def has_logged(event: str) -> bool:
                return event in controller.log()[before:]

            # This blocks the loop.
            wait_for(lambda: has_logged(f"ProposeFence(broker_id={SHORT_GRACE},"), timeout_s=PROMPT_S)
            assert has_logged(f"ProposeFence(broker_id={WITHOUT_GRACE},")
            assert not has_logged(f"ProposeFence(broker_id={LONG_GRACE},")
            stalled = [broker_id for broker_id in GRACES_MS if has_logged(f"broker_stalled broker={broker_id} ")]
            assert stalled == [SHORT_GRACE, LONG_GRACE]
            assert not has_logged("ProposeUnfence")
            for broker_id in (WITHOUT_GRACE, SHORT_GRACE):
                await until(lambda back=f"ProposeUnfence(broker_id={broker_id},": has_logged(back))  # type: ignore[misc]
