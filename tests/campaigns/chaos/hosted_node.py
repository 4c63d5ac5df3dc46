"""A node of the cluster under test: on a host of its own, and a broker on a small disk."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from klamm.deploy.machine.layout import NodeSpec


@dataclass(frozen=True, slots=True)
class HostedNode(NodeSpec):
    """A node whose data is on a disk of its own, beside its log and its configuration."""

    nodes_port: int | None = None  # of a broker in a secure cluster: where other brokers reach it

    @property
    def disk(self) -> Path:
        """Where its disk is mounted: beside its folder, which must be empty at the first start."""
        return self.folder.with_name(f"{self.folder.name}-disk")

    @property
    def data_folder(self) -> Path:
        """Its partitions, or its Raft journal."""
        return self.disk / "data"
