"""Errors of starting and managing a local cluster.

DeployError                 the message tells the user what is wrong and what to do; exit code 1
├── PortInUseError          another program uses a port that a node needs
├── PortForbiddenError      the operating system does not let this user listen on the port
├── NodeStartError          a node ended or did not get ready in time; the message shows the end of its log
├── NodeStateError          the node is in the wrong state, such as down when it should be paused
├── ClusterStateError       the cluster as a whole is in the wrong state
└── WaitTimeoutError        something did not happen in time; also a TimeoutError
"""

from pathlib import Path

from ...base.escaping import Lines
from ...base.operating_system import USE_WSL, can_run_servers


class DeployError(Exception):
    """An operation on a local cluster failed. The message says what is wrong and what to do."""


def check_operating_system() -> None:
    """Checks that nodes can run on this operating system.

    :raises DeployError: nodes cannot run here
    """
    if not can_run_servers():
        raise DeployError(USE_WSL)


class PortInUseError(DeployError):
    """Another program uses a port that a node needs.

    :param cluster_folder: the folder of that program's cluster, if it is a node of `klamm up`
    """

    def __init__(self, host: str, port: int, owner: str | None, cluster_folder: Path | None = None) -> None:
        if cluster_folder is None:
            super().__init__(f"port {port} on {host} is in use by {owner or 'another program'}")
        else:
            super().__init__(f"a Klamm cluster already runs from {cluster_folder}, and uses port {port}")
        self.port = port
        self.cluster_folder = cluster_folder


class PortForbiddenError(DeployError):
    """This user may not listen on the port."""

    def __init__(self, host: str, port: int) -> None:
        super().__init__(f"port {port} on {host} needs root permissions; choose a port above 1023")
        self.port = port


class NodeStartError(DeployError):
    """A node did not get ready."""

    def __init__(self, node: str, reason: str, log_path: Path, log_tail: str) -> None:
        shown = log_tail.rstrip() or "(the log is empty)"
        super().__init__(Lines(f"{node} did not start: {reason}\nThe last lines of {log_path}:\n{shown}"))
        self.node = node
        self.log_path = log_path


class NodeStateError(DeployError):
    """The node is in the wrong state for this operation."""


class ClusterStateError(DeployError):
    """The cluster is in the wrong state for this operation."""


class WaitTimeoutError(DeployError, TimeoutError):
    """Something did not happen in time.

    Example:

        import pytest
        from klamm.testing import WaitTimeoutError

        def test_nothing_arrives(klamm):
            with pytest.raises(WaitTimeoutError):
                klamm.topic("invoices").wait_for(1, timeout_s=0.5)
    """
