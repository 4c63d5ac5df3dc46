"""Runs the pods of a StatefulSet as containers, as far as that says something about its manifest.

Variables, names, mounted settings, volumes, privileges and probes are those of the manifest. There is no scheduler, no
service and no policy.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import urlopen

import docker
from docker.models.containers import Container
from docker.types import EndpointConfig

Manifest = Mapping[str, Any]

NAMESPACE: Final = "default"
LABELS: Final = {"topology.kubernetes.io/zone": "zone-a"}
_REFERENCE: Final = re.compile(r"\$\(([A-Z_]+)\)")


class Pods:
    """The containers by their pods' names."""

    def __init__(self, client: docker.DockerClient, image: str, manifests: list[Manifest], folder: Path) -> None:
        """`folder` is for the files of ConfigMaps. Secrets are folders in it."""
        self._client = client
        self._image = image
        self._folder = folder
        (self._set,) = (each for each in manifests if each["kind"] == "StatefulSet")
        self._config_maps = {
            each["metadata"]["name"]: each["data"] for each in manifests if each["kind"] == "ConfigMap"
        }
        self._pod = self._set["spec"]["template"]["spec"]
        (self._container,) = self._pod["containers"]
        self.running: dict[str, Container] = {}

    @contextmanager
    def run(self) -> Iterator[Pods]:
        """Starts all pods at the same time."""
        assert self._set["spec"]["podManagementPolicy"] == "Parallel"
        with ExitStack() as stack:
            network = self._client.networks.create("pods")
            stack.callback(network.remove)
            for ordinal in range(self._set["spec"]["replicas"]):
                name = f"{self._set['metadata']['name']}-{ordinal}"
                self.running[name] = self._start(name)
                stack.callback(self.running[name].remove, force=True, v=True)
            yield self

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

    def _start(self, name: str) -> Container:
        service = f"{name}.{self._set['spec']['serviceName']}"
        aliases = [service, f"{service}.{NAMESPACE}.svc"]
        limits = self._container["securityContext"]
        assert self._pod["securityContext"]["runAsNonRoot"]
        return self._client.containers.run(
            self._image,
            detach=True,
            name=name,
            hostname=name,
            network="pods",
            networking_config={"pods": EndpointConfig(self._client.api._version, aliases=aliases)},
            environment=self._environment(name),
            volumes=self._mounted_files(name),
            read_only=limits["readOnlyRootFilesystem"],
            cap_drop=limits["capabilities"]["drop"],
            security_opt=[] if limits["allowPrivilegeEscalation"] else ["no-new-privileges"],
        )

    def _environment(self, name: str) -> dict[str, str]:
        fields = {"metadata.name": name, "metadata.namespace": NAMESPACE}
        fields |= {f"metadata.labels['{label}']": value for label, value in LABELS.items()}
        found: dict[str, str] = {}
        for variable in self._container["env"]:
            if "value" in variable:
                value = _REFERENCE.sub(lambda match: found[match[1]], variable["value"])
            elif "fieldRef" in variable["valueFrom"]:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                chosen = variable["valueFrom"]["configMapKeyRef"]
                value = self._config_maps[chosen["name"]][chosen["key"]]
            found[variable["name"]] = value
        return found

    def _mounted_files(self, name: str) -> dict[str, dict[str, str]]:
        """Those of ConfigMaps and secrets. Data gets a volume of the image's own."""
        volumes = {each["name"]: each for each in self._pod.get("volumes", ())}
        mounted = {}
        for mount in self._container["volumeMounts"]:
            volume = volumes.get(mount["name"], {})
            if secret := volume.get("secret"):
                mounted[str(self._folder / secret["secretName"])] = {"bind": mount["mountPath"], "mode": "ro"}
            if config_map := volume.get("configMap"):
                key = _REFERENCE.sub(name, mount["subPathExpr"])
                file = self._folder / key
                file.write_text(self._config_maps[config_map["name"]][key])
                mounted[str(file)] = {"bind": mount["mountPath"], "mode": "ro"}
        return mounted
