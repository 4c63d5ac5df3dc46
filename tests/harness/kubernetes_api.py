"""Stands in for the API server of Kubernetes, as far as a pod needs it that reads and writes one secret."""

from __future__ import annotations

import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, Final

from klamm.transport.tls.authority import CertificateAuthority

NAMESPACE: Final = "default"
_TOKEN: Final = "token-of-the-pod"


class KubernetesApi(HTTPServer):
    """Has one secret, which begins empty. `account` is the folder of a service account that may use it."""

    def __init__(self, host: str, name: str, account: Path) -> None:
        super().__init__((host, 0), _Handler)
        self.secret_path = f"/api/v1/namespaces/{NAMESPACE}/secrets/{name}"
        self.secret: dict[str, Any] = {"metadata": {"name": name, "resourceVersion": "1"}}
        self.environment = {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": str(self.server_port)}
        self.account = account
        authority = CertificateAuthority.create("kubernetes", time.time())
        account.mkdir()
        (account / "ca.crt").write_bytes(authority.certificate)
        (account / "namespace").write_text(NAMESPACE)
        (account / "token").write_text(_TOKEN)
        key_store = account.with_suffix(".pem")
        key_store.write_bytes(authority.issue("api", hosts=[host]))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(key_store)
        self.socket = context.wrap_socket(self.socket, server_side=True)

    def server_bind(self) -> None:
        """Does not look up the name of the host, which can take long."""
        self.socket.bind(self.server_address)
        self.server_port = self.socket.getsockname()[1]

    @contextmanager
    def run(self) -> Iterator[KubernetesApi]:
        """Serves in a thread."""
        thread = threading.Thread(target=self.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield self
        finally:
            self.shutdown()
            thread.join()
            self.server_close()

    def update(self, secret: dict[str, Any]) -> bool:
        """Stores it, unless it has changed since it was read."""
        version = self.secret["metadata"]["resourceVersion"]
        if secret["metadata"]["resourceVersion"] != version:
            return False
        self.secret = secret | {"metadata": secret["metadata"] | {"resourceVersion": str(int(version) + 1)}}
        return True


class _Handler(BaseHTTPRequestHandler):
    server: KubernetesApi

    def do_GET(self) -> None:
        self._answer(200 if self._is_allowed() else 403)

    def do_PUT(self) -> None:
        secret = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._answer((200 if self.server.update(secret) else 409) if self._is_allowed() else 403)

    def log_message(self, *_: Any) -> None:
        """Says nothing."""

    def _is_allowed(self) -> bool:
        return (self.path, self.headers["Authorization"]) == (self.server.secret_path, f"Bearer {_TOKEN}")

    def _answer(self, status: int) -> None:
        body = json.dumps(self.server.secret if status == 200 else {"kind": "Status", "code": status}).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
