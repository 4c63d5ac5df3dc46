"""A fake that was killed stays silent, although other tests start their own fakes on free ports at the same time."""

import errno
import socket

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_controllers import FakeQuorum
from klamm.base.operating_system import can_share_held_port


@pytest.mark.skipif(not can_share_held_port(), reason="elsewhere, the kernel does not hand out the fakes' ports")
async def test_a_killed_fake_keeps_its_port() -> None:
    async with FakeCluster(1) as cluster, FakeQuorum() as quorum:
        for fake in (cluster.brokers[0], quorum.nodes[0]):
            await fake.kill()
            with socket.socket() as other, pytest.raises(OSError, match=f"Errno {errno.EADDRINUSE}"):
                other.bind(("127.0.0.1", fake.port))
            await fake.start()
