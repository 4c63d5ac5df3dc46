"""Waits until a started cluster is ready: the quorum has a leader, and every broker sees all brokers unfenced."""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from .errors import WaitTimeoutError
from .layout import ClusterLayout, NodeSpec
from .polling import monotonic, poll
from .waiting import WAIT_SECONDS_MAX

if TYPE_CHECKING:
    from .cluster_observer import ClusterObserver

_QUICK_ROUNDS: Final = 10


def await_cluster(layout: ClusterLayout, observer: ClusterObserver, *, deadline: float) -> None:
    """Waits until the quorum has a leader and each broker sees all brokers unfenced.

    :raises WaitTimeoutError: this is not the case by the deadline (monotonic clock)
    """
    first = layout.controllers[0]
    _wait(lambda: _has_leader(observer), deadline, f"the controllers to elect a leader; see {first.log_path}")
    wanted = {spec.node_id for spec in layout.brokers}
    for spec in layout.brokers:
        # Clients can then use any broker as bootstrap server, and new topics are placed on all brokers.
        _wait(
            lambda spec=spec: wanted <= _unfenced(spec, observer),  # type: ignore[misc]
            deadline,
            f"{spec.name} to see all brokers unfenced; see {spec.log_path}",
        )


def await_unfenced(spec: NodeSpec, observer: ClusterObserver, *, deadline: float) -> None:
    """Waits until the broker sees itself unfenced.

    :raises WaitTimeoutError: this is not the case by the deadline (monotonic clock)
    """
    _wait(
        lambda: spec.node_id in _unfenced(spec, observer), deadline, f"{spec.name} to be unfenced; see {spec.log_path}"
    )


def apply_cluster_settings(settings: Mapping[str, str], login: Mapping[str, Any], observer: ClusterObserver) -> None:
    """Sets defaults for all brokers, and waits until they have them.

    :raises KafkaError: a value is not valid
    """
    from ...client import Admin, ConfigResource, ConfigResourceType
    from ...faults.seen_request import KIT_CLIENT_PREFIX

    with Admin(**login, client_id=KIT_CLIENT_PREFIX) as admin:
        admin.alter_configs([ConfigResource(ConfigResourceType.BROKER, "", settings)])
    await_metadata(observer, deadline=monotonic() + WAIT_SECONDS_MAX)


def finalize_upgrade(level: int, login: Mapping[str, Any], observer: ClusterObserver) -> None:
    """Raises metadata.version, and waits until all brokers know it.

    :raises KafkaError: the controllers have refused it
    :raises WaitTimeoutError: a node does not keep up
    """
    from ...client import Admin
    from ...faults.seen_request import KIT_CLIENT_PREFIX

    deadline = monotonic() + WAIT_SECONDS_MAX
    # The active controller refuses until it has heard which level the others support.
    _wait(observer.quorum_is_caught_up, deadline, "all controllers to catch up")
    with Admin(**login, client_id=KIT_CLIENT_PREFIX) as admin:
        admin.update_features(level)
    await_metadata(observer, deadline=deadline)


def await_metadata(observer: ClusterObserver, *, deadline: float) -> None:
    """Waits until all running brokers know the changes that one of them knows now.

    :raises WaitTimeoutError: this is not the case by the deadline (monotonic clock)
    """
    ends = {response.metadata_end_offset for response in observer.brokers()}
    if len(ends) <= 1:
        return
    end = max(ends)
    _wait(
        lambda: all(response.metadata_end_offset >= end for response in observer.brokers()),
        deadline,
        "all brokers to know the change",
    )


def _has_leader(observer: ClusterObserver) -> bool:
    quorum = observer.quorum()
    return quorum is not None and quorum.active_controller_id >= 0


def _unfenced(spec: NodeSpec, observer: ClusterObserver) -> set[int]:
    response = observer.ask_broker(spec)
    return {broker.broker_id for broker in response.brokers if not broker.fenced} if response is not None else set()


def _wait(condition: Callable[[], bool], deadline: float, what: str) -> None:
    if not poll(condition, deadline=deadline, quick_rounds=_QUICK_ROUNDS):
        raise WaitTimeoutError(f"timed out while waiting for {what}")
