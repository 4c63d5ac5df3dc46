"""HostedCluster: the cluster behind an address that the plugin has promised, with the methods of LocalCluster.

The real `LocalCluster` is in the host process (`host_process.py`), together with its control server. This class only
forwards calls, so it works under gevent and eventlet too.
"""

from __future__ import annotations  # noqa: TID251 - `inspect.signature` would miss the types that are imported late

import functools
from collections.abc import Callable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self, cast, override

from ..deploy.control.remote import RemoteControl
from ..deploy.local import START_SECONDS_MAX, LocalCluster
from ..deploy.machine.layout import ClusterLayout
from .host_process import Proxy
from .lazy_cluster import LazyCluster

if TYPE_CHECKING:
    from ..deploy.machine.cluster_observer import ClusterObserver

_DISRUPTIONS: Final = frozenset({"kill", "pause", "restart", "stop", "stop_node"})
"""The methods that call `before_disruption`, whose functions belong to this process."""
_CHANGES: Final = frozenset({"add_registry", "close", "restart", "restore_from_bucket", "start_node", "stop"})
"""The methods that must not run while a connection starts the registry."""
_NOT_FORWARDED: Final = frozenset({"eventually", "wait_until"})


class HostedCluster(LocalCluster):
    """The cluster of a `LazyCluster` in another process. Its methods and errors are those of `LocalCluster`."""

    def __init__(self, lazy: LazyCluster) -> None:
        """Starts the cluster, unless a connection has done so. It raises the errors of `LazyCluster.start`."""
        lazy.start()
        self._lazy = lazy

    @override
    def __enter__(self) -> Self:
        return self.start()

    @override
    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    @property
    @override
    def cluster_settings(self) -> Mapping[str, str]:
        return cast(Mapping[str, str], self._lazy.read("cluster_settings"))

    @property
    @override
    def is_closed(self) -> bool:
        return bool(self._lazy.read("is_closed"))

    @property
    @override
    def control(self) -> RemoteControl:
        return _HostedControl(self._lazy)

    @property
    @override
    def observer(self) -> ClusterObserver:
        def call(method: str, /, *arguments: Any, **options: Any) -> Any:
            return self._lazy.call(f"observer.{method}", *arguments, **options)

        return cast("ClusterObserver", Proxy(call))

    @override
    def start(self, *, wait: bool = True, timeout_s: float = START_SECONDS_MAX) -> Self:
        self._lazy.start_nodes(wait=wait, timeout_s=timeout_s)
        return self

    @property
    @override
    def _layout(self) -> ClusterLayout:
        return cast(ClusterLayout, self._lazy.read("layout"))  # each time, because a connection can add the registry


class _HostedControl(RemoteControl):
    def __init__(self, lazy: LazyCluster) -> None:
        self._lazy = lazy

    @override
    def _ask(self, method: str, *arguments: Any, **options: Any) -> Any:
        __tracebackhide__ = True
        return self._lazy.call(f"control.{method}", *arguments, **options)


def _forwarded(method: str) -> Callable[..., Any]:
    @functools.wraps(getattr(LocalCluster, method))
    def forward(self: HostedCluster, /, *arguments: Any, **options: Any) -> Any:
        __tracebackhide__ = True
        if method in _DISRUPTIONS:
            self._announce_disruption()
        call = self._lazy.change if method in _CHANGES else self._lazy.call
        return call(method, *arguments, **options)

    return forward


for _name, _value in vars(LocalCluster).items():
    if callable(_value) and not _name.startswith("_") and _name not in {*_NOT_FORWARDED, *vars(HostedCluster)}:
        setattr(HostedCluster, _name, _forwarded(_name))
