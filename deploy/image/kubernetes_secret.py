"""One secret of the pod's own namespace, read and written through the API of Kubernetes with the pod's account."""

from __future__ import annotations

import base64
import json
import ssl
from collections.abc import Callable, Mapping
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final

from ...proto.errors import KafkaConfigurationError

ACCOUNT_FOLDER: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_SECONDS_MAX: Final = 30


class KubernetesSecret:
    """A secret in the pod's own namespace, read and written through the Kubernetes API with the pod's account.

    The secret must exist. The account needs only the verbs get and update for it.
    """

    def __init__(self, name: str, environment: Mapping[str, str], account: Path) -> None:
        """`account` is the folder with the files token, ca.crt and namespace.

        :raises KafkaConfigurationError: this is no pod
        """
        if "KUBERNETES_SERVICE_HOST" not in environment:
            raise KafkaConfigurationError("KUBERNETES_SERVICE_HOST is not set, so this is no pod")
        self._address = environment["KUBERNETES_SERVICE_HOST"], int(environment.get("KUBERNETES_SERVICE_PORT", 443))
        self._account = account
        self._name = name
        self.namespace: Final = (account / "namespace").read_text().strip()

    def set_default(self, key: str, make: Callable[[], bytes]) -> bytes:
        """Returns the value of a key, after storing `make()` if there is none. Pods that race all get the same value.

        :raises OSError: the API server cannot be reached, or refuses
        """
        while True:
            secret = self._request("GET")
            data = secret.get("data") or {}
            if key in data:
                return base64.b64decode(data[key])
            # It has the resourceVersion that was read, so the server refuses it if another pod has been faster.
            self._request("PUT", secret | {"data": data | {key: base64.b64encode(make()).decode()}})

    def _request(self, method: str, secret: Mapping[str, Any] | None = None) -> dict[str, Any]:
        # Not the default context: since Python 3.13, that refuses the certificates of many older clusters.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self._account / "ca.crt")
        token = (self._account / "token").read_text().strip()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        path = f"/api/v1/namespaces/{self.namespace}/secrets/{self._name}"
        with closing(HTTPSConnection(*self._address, timeout=_SECONDS_MAX, context=context)) as connection:
            try:
                connection.request(method, path, None if secret is None else json.dumps(secret), headers)
                response = connection.getresponse()
                body = response.read().decode(errors="replace")
            except (OSError, HTTPException) as error:
                raise OSError(f"the API server of Kubernetes at {self._address[0]} does not answer: {error}") from None
        if response.status not in (HTTPStatus.OK, HTTPStatus.CONFLICT):
            raise OSError(f"Kubernetes answers {method} {path} with {response.status}: {body.strip()}")
        found: dict[str, Any] = json.loads(body)
        return found
