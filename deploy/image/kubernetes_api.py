"""Reads and writes the secret and the config map that the pods of a cluster keep for themselves.

Both must live as long as the data. So the pods create them, and no manifest contains them: an uninstall, a rollback
or a sync of Argo CD could delete or empty an object of a manifest. They get no labels, by which Argo CD would prune
them. Writes use server-side apply, because only then can a role limit the verb `create` to one name.
"""

import json
import os
from collections.abc import Mapping
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final, Literal

from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from ...transport.tls.trust import trusting_context

_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_TIMEOUT_S: Final = 30


class KubernetesObject:
    """A secret or a config map in the pod's namespace. The pod's account needs the verbs get, create and patch.

    All methods raise OSError if this is not a pod, or if the API server cannot be reached or refuses.
    """

    def __init__(self, kind: Literal["Secret", "ConfigMap"], name: str) -> None:
        self.name: Final = name
        self.namespace: Final = read_text(_ACCOUNT / "namespace", KafkaConfigurationError).strip()
        self._kind = kind
        self._path = f"/api/v1/namespaces/{self.namespace}/{kind.lower()}s/{name}"

    def read(self) -> dict[str, str]:
        """Returns the object's data, which is empty if the object does not exist. A secret's values are in base64."""
        document = _request("GET", self._path, None, expected_error=HTTPStatus.NOT_FOUND)
        return document.get("data") or {}

    def add(self, data: Mapping[str, str], *, writer: str) -> None:
        """Stores these keys, and creates the object if necessary.

        Nothing changes if another writer has given one of the keys a different value, so the first writer wins.
        """
        document = {"apiVersion": "v1", "kind": self._kind, "metadata": {"name": self.name}, "data": data}
        path = f"{self._path}?fieldManager={writer}"
        _request("PATCH", path, json.dumps(document), expected_error=HTTPStatus.CONFLICT)


def _request(method: str, path: str, body: str | None, *, expected_error: HTTPStatus) -> dict[str, Any]:
    host = os.environ.get("KUBERNETES_SERVICE_HOST", "kubernetes.default.svc")
    port = int(os.environ.get("KUBERNETES_SERVICE_PORT", "443"))
    context = trusting_context(ca_file=_ACCOUNT / "ca.crt")
    token = read_text(_ACCOUNT / "token", KafkaConfigurationError).strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/apply-patch+yaml"}
    with closing(HTTPSConnection(host, port, timeout=_TIMEOUT_S, context=context)) as connection:
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        except (OSError, HTTPException) as error:
            raise OSError(f"the API server of Kubernetes at {host} does not answer: {error}") from None
    if response.status not in (HTTPStatus.OK, HTTPStatus.CREATED, expected_error):
        raise OSError(f"Kubernetes answers {method} {path} with {response.status}: {text.strip()}")
    document: dict[str, Any] = json.loads(text)
    return document
