"""`python -m klamm.deploy.image.sidecar`: a pod's second container, for work that needs more permissions than a node.

It records in a config map that the pod's controller has been formatted, so that the loss of all volumes is not taken
for a first start. The node cannot do that, because the pod's account can also read the key of the certificate
authority. If the certificates come from the user's secret, the sidecar also passes renewed ones on to the node.

The node sends one line to a Unix socket (first_start.py). The response is `GO_AHEAD`, or the reason why it must wait.
"""

import argparse
import shlex
import signal
import sys
from pathlib import Path
from socketserver import StreamRequestHandler, UnixStreamServer
from typing import Final, override

from .certificate_files import copy_certificates
from .kubernetes_api import KubernetesObject

BEFORE_FORMATTING: Final = "before-formatting"
BEFORE_VOTING: Final = "before-voting"
GO_AHEAD: Final = "go-ahead"
_CONTROLLERS: Final = "controllers"  # the chart reads this key when it is installed over existing volumes
_COPY_INTERVAL_S: Final = 5
_REQUEST_BYTES_MAX: Final = 100


def main() -> None:
    """Serves the node until the container is stopped."""
    # The first process of a container ignores signals that have no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    parser = argparse.ArgumentParser(prog="python -m klamm.deploy.image.sidecar")
    parser.add_argument("--socket", required=True, type=Path, help="the node's KLAMM_SIDECAR")
    parser.add_argument("--config-map", required=True, help="the name of the record")
    parser.add_argument("--controller-count", required=True, type=int)
    parser.add_argument("--copy", nargs=2, type=Path, metavar=("SECRET", "FOLDER"), help="keep certificates up to date")
    parser.add_argument("pod", help="the name of this pod")
    given = parser.parse_args()
    record = QuorumRecord(KubernetesObject("ConfigMap", given.config_map), given.pod, given.controller_count)
    with SidecarServer(given.socket, record) as server:
        while True:
            server.handle_request()
            if given.copy:
                secret, folder = given.copy
                try:
                    copy_certificates(secret, given.pod, folder)
                except OSError as error:
                    print(f"The node keeps its old certificate: {error}", file=sys.stderr)


class QuorumRecord:
    """One pod's view of the config map, which has the number of controllers and a key for each that was formatted."""

    def __init__(self, config_map: KubernetesObject, pod: str, controller_count: int) -> None:
        self._config_map = config_map
        self._pod = pod
        self._controller_count = str(controller_count)
        self._is_recorded = False  # with this, a node that has crashed can restart while the API server is down

    def respond(self, request: str) -> str:
        """Returns `GO_AHEAD`, or the reason why the node must wait."""
        try:
            if request == BEFORE_FORMATTING:
                return self._check_is_new()
            if request == BEFORE_VOTING:
                return self._record()
        except OSError as error:
            return f"The config map {self._config_map.name} cannot be used: {error}"
        return f"The sidecar does not know the request {request!r}. Give it the same image as the node"

    def _check_is_new(self) -> str:
        data = self._config_map.read()
        self._is_recorded = self._pod in data
        # Otherwise, the additional controllers of a larger quorum could start an empty cluster by themselves.
        has_same_size = data.get(_CONTROLLERS, self._controller_count) == self._controller_count
        if has_same_size and not self._is_recorded:
            return GO_AHEAD
        return (
            "This cluster has run before, but the volumes of its controllers are empty. Bring the volumes back, or "
            'restore a backup with `python -m klamm.deploy.image restore`: see "All volumes are lost" in '
            "docs/operations/kubernetes.md. "
            f"To start afresh with no data, run: {self._delete_command()}"
        )

    def _record(self) -> str:
        if not self._is_recorded:
            self._config_map.add({_CONTROLLERS: self._controller_count, self._pod: "formatted"}, writer=self._pod)
            self._is_recorded = self._pod in self._config_map.read()
        if self._is_recorded:
            return GO_AHEAD
        return (
            f"This cluster was not created with {self._controller_count} controllers. Correct that number or, if you "
            f"have restored a backup into these volumes, run: {self._delete_command()}"
        )

    def _delete_command(self) -> str:
        return shlex.join(
            ["kubectl", "delete", "configmap", self._config_map.name, "--namespace", self._config_map.namespace]
        )


class SidecarServer(UnixStreamServer):
    """Answers the node's requests, one at a time."""

    timeout = _COPY_INTERVAL_S

    def __init__(self, path: Path, record: QuorumRecord) -> None:
        path.unlink(missing_ok=True)  # it is still there if this container has restarted
        super().__init__(str(path), _Handler)
        self.record: Final = record


class _Handler(StreamRequestHandler):
    server: SidecarServer
    timeout = _COPY_INTERVAL_S

    @override
    def handle(self) -> None:
        request = self.rfile.readline(_REQUEST_BYTES_MAX).decode().strip()
        self.wfile.write(self.server.record.respond(request).encode())


if __name__ == "__main__":
    main()
