"""A node of Klamm in a container, for tests that use `testcontainers`. It needs the extra of that name.

    from klamm.testing.container import KlammContainer

    with KlammContainer("klamm") as klamm:
        producer = KafkaProducer(bootstrap_servers=klamm.kafka_bootstrap_servers)

`LocalCluster` (local.py) needs no Docker and starts in less time. This is for tests with programs that run in
containers, too, and for those that have a `KafkaContainer` today. That works with Klamm's image as it is, but serves
Kafka clients alone.
"""

import time
import uuid
from http.client import HTTPException
from typing import Any, Final, override
from urllib.error import HTTPError

from ..base.install_advice import install_advice
from ..transport.direct_http import get_directly

try:
    from testcontainers.core.container import DockerContainer
except ImportError as error:
    raise ImportError(f"KlammContainer needs testcontainers: {install_advice('klamm[testcontainers]')}") from error

KAFKA_PORT: Final = 9092
GRPC_PORT: Final = 9192
INSIDE_PORT: Final = 29092
HTTP_PORT: Final = 9404
REGISTRY_PORT: Final = 8081
REGISTRY_HTTP_PORT: Final = 9403

_FIND_FILE: Final = """
folder=/var/tmp
[ -w $folder ] || folder=/var/lib/kafka/data
file=$folder/.addresses-$KLAMM_CONTAINER_ID
"""
"""Names the file with the node's addresses, which must outlast a restart. A read-only container keeps it on its volume.
The id prevents a later container with that volume from reading it.
"""
_POLL_SECONDS: Final = 0.1
_RESPONSE_SECONDS: Final = 5


class KlammContainer(DockerContainer):
    """A cluster of one node. Settings are those of Apache Kafka's image: `with_env("KAFKA_NUM_PARTITIONS", "6")`.

    docs/testing/existing-suites.md has an example.
    """

    def __init__(self, image: str = "klamm", *, registry: bool = False, **options: Any) -> None:
        """Declares the container without starting it.

        :param image: the name of Klamm's image, with its tag if it needs one
        :param registry: whether to run a schema registry beside the node
        :param options: the arguments of every DockerContainer, such as `network`
        """
        super().__init__(image, **options)
        self.with_exposed_ports(KAFKA_PORT, GRPC_PORT, HTTP_PORT)
        # The node can only start when it knows which ports Docker has chosen for it. Both are written into a file then.
        waits = "while [ ! -s $file ]; do sleep 0.05; done; . $file; exec /etc/kafka/docker/run"
        self.with_command(["sh", "-c", _FIND_FILE + waits])
        self._health_ports = [HTTP_PORT]
        if registry:
            self.with_registry()

    def with_registry(self) -> KlammContainer:
        """Runs a schema registry beside the node."""
        self._health_ports = [HTTP_PORT, REGISTRY_HTTP_PORT]
        return self.with_env("KLAMM_REGISTRY", "true").with_exposed_ports(REGISTRY_PORT, REGISTRY_HTTP_PORT)

    def get_registry_url(self) -> str:
        """Returns the registry's URL for programs outside of containers.

        :raises RuntimeError: the container has no registry
        """
        if REGISTRY_HTTP_PORT not in self._health_ports:
            raise RuntimeError("this container has no schema registry; use KlammContainer(registry=True)")
        return f"http://{self._address(REGISTRY_PORT)}"

    @property
    def kafka_bootstrap_servers(self) -> str:
        """The address for Kafka clients outside of containers."""
        return self._address(KAFKA_PORT)

    @property
    def bootstrap_servers(self) -> str:
        """The address for Klamm's own clients outside of containers."""
        return self._address(GRPC_PORT)

    @property
    def metrics_url(self) -> str:
        """The node's metrics, as Prometheus reads them."""
        return f"http://{self._address(HTTP_PORT)}/metrics"

    @property
    def inside_bootstrap_servers(self) -> str:
        """The address for Kafka clients in other containers on the same network."""
        return f"{self._hostname}:{INSIDE_PORT}"

    def get_bootstrap_server(self) -> str:
        """Returns `kafka_bootstrap_servers`, under the name that KafkaContainer has for it."""
        return self.kafka_bootstrap_servers

    @override
    def start(self, timeout: float = 60) -> KlammContainer:
        """Starts the container, and returns when clients can use the node, and its registry if it has one.

        :param timeout: how long to wait for that, in seconds
        :raises RuntimeError: the node ended; the message has its log
        :raises TimeoutError: the node was not ready in time
        """
        self.with_env("KLAMM_CONTAINER_ID", uuid.uuid4().hex)
        super().start()
        try:
            self._advertise_addresses()
            self._wait_until_ready(timeout)
        except BaseException:
            self.stop()
            raise
        return self

    def _advertise_addresses(self) -> None:
        advertised = {
            f"KAFKA://0.0.0.0:{KAFKA_PORT}": f"KAFKA://{self.kafka_bootstrap_servers}",
            f"GRPC://0.0.0.0:{GRPC_PORT}": f"GRPC://{self.bootstrap_servers}",
            f"INSIDE://0.0.0.0:{INSIDE_PORT}": f"INSIDE://{self.inside_bootstrap_servers}",
        }
        listeners = ",".join(advertised)
        addresses = ",".join(advertised.values())
        text = f"export KAFKA_LISTENERS={listeners} KAFKA_ADVERTISED_LISTENERS={addresses}"
        write = _FIND_FILE + 'echo "$TEXT" > $file.new && mv $file.new $file'
        done = self.get_wrapped_container().exec_run(["sh", "-c", write], environment={"TEXT": text})
        if done.exit_code != 0:
            raise RuntimeError(f"cannot start the node: {done.output.decode(errors='replace')}")

    def _wait_until_ready(self, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        container = self.get_wrapped_container()
        urls = [f"http://{self._address(port)}/readyz" for port in self._health_ports]
        while (missing := next((reason for reason in map(_missing, urls) if reason is not None), None)) is not None:
            container.reload()
            if container.status == "exited" or time.monotonic() > deadline:
                log = container.logs().decode(errors="replace")
                if container.status == "exited":
                    raise RuntimeError(f"the node in the container has ended:\n{log}")
                raise TimeoutError(f"not ready after {timeout} s: {missing}\n{log}")
            time.sleep(_POLL_SECONDS)

    @property
    def _hostname(self) -> str:
        return str(self.get_wrapped_container().attrs["Config"]["Hostname"])

    def _address(self, port: int) -> str:
        return f"{self.get_container_host_ip()}:{self.get_exposed_port(port)}"


def _missing(url: str) -> str | None:
    """Returns the reason why the node is not ready, or None."""
    try:
        with get_directly(url, _RESPONSE_SECONDS):
            return None
    except HTTPError as response:
        with response:
            return response.read().decode(errors="replace").strip()
    except (OSError, HTTPException) as error:
        return f"no answer: {error}"
