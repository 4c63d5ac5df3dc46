"""Stands in for `KubernetesObject` in unit tests. The job `kubernetes` tests the real one."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass
class StoredObject:
    """The data of a secret or a config map."""

    name: str = "events-formed"
    namespace: str = "default"
    data: dict[str, str] = field(default_factory=dict)
    is_reachable: bool = True

    def read(self) -> dict[str, str]:
        if not self.is_reachable:
            raise OSError("the API server does not answer")
        return dict(self.data)

    def add(self, data: Mapping[str, str], *, writer: str) -> None:
        stored = self.read()
        if all(stored.get(key, value) == value for key, value in data.items()):
            self.data.update(data)
