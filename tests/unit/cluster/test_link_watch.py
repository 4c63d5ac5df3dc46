"""The probes themselves are tested with whole clusters, in tests/simulator/tests/test_broken_links.py."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

from klamm.cluster.link_watch import LinkWatch
from klamm.proto.links import Node
from klamm.transport.node_network import NodeNetwork


def test_nodes_that_talk_through_local_sockets_do_not_probe_each_other(tmp_path: Path) -> None:
    targets = Mock(side_effect=AssertionError("the watch has looked for nodes to probe"))
    watch = LinkWatch(
        Node(is_controller=False, node_id=1),
        targets,
        cluster_id=lambda: "cluster",
        clock=Mock(monotonic_ms=lambda: 0),
        network=NodeNetwork(socket_dir=tmp_path),
        problems=Mock(),
    )
    asyncio.run(watch.run())
    targets.assert_not_called()
