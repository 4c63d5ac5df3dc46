"""Runs the pods of a StatefulSet as containers, as far as that says something about its manifest.

Variables, names, init containers, mounted settings, volumes, privileges and probes are those of the manifest. There is
no scheduler, no service and no policy, and a stand-in for the API server.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import urlopen

import docker
from docker.models.containers import Container
from docker.types import EndpointConfig
from harness.kubernetes_api import NAMESPACE, KubernetesApi
from harness.manifests import Manifest, config_map, expanded, the_one, variables_of


class Pods:
    """The containers by their pods' names."""

    def __init__(self, client: docker.DockerClient, image: str, manifests: list[Manifest], folder: Path) -> None:
        """`folder` is for the files of volumes. Secrets are folders in it."""
        self._client = client
        self._image = image
        self._folder = folder
        self._manifests = manifests
        self._set = the_one(manifests, "StatefulSet")
        self._pod = self._set["spec"]["template"]["spec"]
        (self._container,) = self._pod["containers"]
        self._stack = ExitStack()
        self.running: dict[str, Container] = {}

    @contextmanager
    def run(self) -> Iterator[Pods]:
        """Starts all pods at the same time."""
        assert self._set["spec"]["podManagementPolicy"] == "Parallel"
        with self._stack:
            network = self._client.networks.create("pods")
            self._stack.callback(network.remove)
            gateway = network.attrs["IPAM"]["Config"][0]["Gateway"]
            api = KubernetesApi(gateway, f"{self._set['metadata']['name']}-authority", self._folder / "account")
            self._api = self._stack.enter_context(api.run())
            for _ in range(self._set["spec"]["replicas"]):
                self.add()
            yield self

    def add(self) -> None:
        """Starts one more pod."""
        name = f"{self._set['metadata']['name']}-{len(self.running)}"
        for container in self._pod.get("initContainers", ()):
            self._run(name, container, remove=True, healthcheck={"test": ["NONE"]})
        service = f"{name}.{self._set['spec']['serviceName']}"
        aliases = EndpointConfig(self._client.api._version, aliases=[service, f"{service}.{NAMESPACE}.svc"])
        started = self._run(name, self._container, detach=True, name=name, networking_config={"pods": aliases})
        self._stack.callback(started.remove, force=True, v=True)
        self.running[name] = started

    def passes(self, name: str, probe: str) -> bool:
        """Whether a probe of a pod succeeds."""
        asked = self._container[probe]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        container = self.running[name]
        container.reload()
        address = container.attrs["NetworkSettings"]["Networks"]["pods"]["IPAddress"]
        try:
            with urlopen(f"http://{address}:{ports[asked['port']]}{asked['path']}", timeout=5):
                return True
        except (HTTPError, OSError):
            return False

    def _run(self, pod: str, container: Manifest, **options: Any) -> Any:
        limits = container["securityContext"]
        assert self._pod["securityContext"]["runAsNonRoot"]
        variables = variables_of(self._manifests, container, pod)
        command = [expanded(each, variables) for each in (*container.get("command", ()), *container.get("args", ()))]
        sources = ((self._source(pod, mount, variables), mount) for mount in container["volumeMounts"])
        return self._client.containers.run(
            self._image,
            command or None,
            hostname=pod,
            network="pods",
            environment=variables | self._api.environment,
            volumes=[
                f"{source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
                for source, mount in sources
                if source is not None
            ],
            read_only=limits["readOnlyRootFilesystem"],
            cap_drop=limits["capabilities"]["drop"],
            security_opt=[] if limits["allowPrivilegeEscalation"] else ["no-new-privileges"],
            **options,
        )

    def _source(self, pod: str, mount: Manifest, variables: dict[str, str]) -> Path | None:
        """The file or folder that is mounted. None for the data, which gets a volume of the image's own."""
        volume = next((each for each in self._pod["volumes"] if each["name"] == mount["name"]), None)
        if volume is None:
            return None
        part = expanded(mount.get("subPathExpr") or mount.get("subPath", ""), variables)
        if "secret" in volume:
            return self._folder / volume["secret"]["secretName"] / part
        if "projected" in volume:
            return self._api.account
        source = self._folder / f"{pod}-{volume['name']}"
        if "configMap" in volume:
            source.write_text(config_map(self._manifests, volume["configMap"]["name"])[part])
        else:
            source.mkdir(exist_ok=True)
            source.chmod(0o777)  # as an emptyDir
        return source
