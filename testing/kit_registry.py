"""The schema registry of a kit. It starts at its first use, so a test without schemas pays nothing for it.

Until then, programs get the address of a relay, whose first connection starts it. That relay is a thread of this
process, so a registry that has started gives out its own address, which works while a test holds the GIL.
"""

from __future__ import annotations  # noqa: TID251 - `inspect.signature` would miss the types that are imported late

import sys
import threading
from typing import TYPE_CHECKING

from ..deploy.machine.errors import DeployError
from ..deploy.machine.registry_extra import has_registry_extra
from ..deploy.machine.security_files import ADMIN
from ..faults.seen_request import KIT_CLIENT_PREFIX
from .relay import Relay

if TYPE_CHECKING:
    from ..deploy.local import LocalCluster
    from ..schemas.registry_client import RegistryClient


class KitRegistry:
    """The registry of one kit. Tests and relays call it from different threads."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._relay: Relay | None = None
        self._client: RegistryClient | None = None
        self.lock = threading.RLock()
        """Held while the registry starts, so that it is not mistaken for one that a test has killed."""

    @property
    def url(self) -> str:
        """The registry's URL, or an empty string if it is not installed. Reading it does not start the registry."""
        with self.lock:
            layout = self._cluster.layout
            if layout.registries:
                return self._cluster.registry_url
            if not has_registry_extra():
                return ""
            self._relay = self._relay or Relay(self.ports)
            return f"{layout.registry_scheme}://{self._relay.address}"

    def start(self) -> None:
        """Starts the registry. Does nothing if it was started before, even if a test has killed it since.

        :raises DeployError: it cannot start
        """
        with self.lock:
            self._cluster.add_registry()

    def ports(self) -> list[int]:
        """Starts the registry if needed, and returns its ports for a relay."""
        try:
            self.start()
        except DeployError as error:  # a client would only say that its connection was closed
            print(f"klamm: the schema registry for tests did not start: {error}", file=sys.stderr)
        return [spec.port for spec in self._cluster.layout.registries]

    def client(self) -> RegistryClient:
        """Returns a client that has all permissions, and that no fault hits."""
        from ..schemas.registry_client import RegistryClient, RegistrySettings

        self.start()
        if self._client is None:
            login = self._cluster.client_settings("klamm", ADMIN)
            settings = RegistrySettings(
                url=",".join(self._cluster.registry_urls),
                user=login.get("sasl_plain_username", ""),
                password=login.get("sasl_plain_password", ""),
                ca_file=login.get("ssl_cafile"),
                user_agent=KIT_CLIENT_PREFIX,
                timeout_s=30,
            )
            self._client = RegistryClient(settings)
        return self._client

    def close(self) -> None:
        """Ends the relay."""
        relay, self._relay = self._relay, None
        if relay is not None:
            relay.close()
