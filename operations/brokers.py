"""Finds brokers and their workers, and removes them from a cluster."""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from ..client.structs import BrokerInfo
from ..proto.errors import BrokerIdNotRegisteredError
from .reassignment import with_workers

if TYPE_CHECKING:
    from ..client.admin import Admin


def find_broker(brokers: Sequence[BrokerInfo], broker_id: int) -> BrokerInfo:
    """Returns the broker with this id.

    :raises BrokerIdNotRegisteredError: there is none
    """
    for broker in brokers:
        if broker.broker_id == broker_id:
            return broker
    known = ", ".join(f"broker-{broker.broker_id}" for broker in brokers)
    raise BrokerIdNotRegisteredError(f"there is no broker-{broker_id}; the brokers are {known}")


def workers_among(brokers: Iterable[BrokerInfo]) -> dict[int, int]:
    """Returns the ids of all workers, each with the broker that has started it."""
    return {broker.broker_id: broker.worker_of for broker in brokers if broker.worker_of is not None}


def unregister_with_workers(admin: Admin, broker_id: int, on_unregistered: Callable[[int], None]) -> None:
    """Removes a broker that will not come back, and its workers. Calls `on_unregistered` with the id of each."""
    workers = with_workers(broker_id, workers_among(admin.describe_cluster().brokers)) - {broker_id}
    # The broker comes last, so that the call can be repeated if the controller refuses to remove a worker.
    for leaving_id in (*sorted(workers), broker_id):
        admin.unregister_broker(leaving_id)
        on_unregistered(leaving_id)
