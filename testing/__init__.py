"""The kit for testing programs that speak Kafka. docs/testing/index.md describes it.

    def test_invoices(klamm: Kit):
        klamm.topic("orders").seed([{"id": 1}])
        klamm.group("billing").wait_caught_up()
        assert klamm.topic("invoices").records()[0].json == {"order": 1}

Without pytest, write `with Kit() as klamm:`.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ..deploy.control.fault import Fault
    from ..deploy.local import LocalCluster
    from ..deploy.machine.errors import WaitTimeoutError
    from ..deploy.machine.waiting import eventually, wait_until
    from ..faults.fault_rule import Action, FaultRule, Selector
    from ..faults.seen_request import SeenPartition, SeenRequest
    from ..proto.client_warnings.catalog import ClientWarning, WarningKind
    from .async_waits import async_eventually, async_wait_until
    from .bucket import Bucket
    from .delivery_checks import DeliveryError
    from .faults import AsyncFault
    from .group import AsyncGroup, Group
    from .job_queue import AsyncQueue, DeadLetter, Queue
    from .kit import AsyncKit, Kit
    from .moved_time import AsyncMovedTime, MovedTime
    from .program import AsyncProgram, Program, ProgramError
    from .record import Record
    from .topic import AsyncTopic, Topic

# Every run of pytest imports the plugin in this package, so these modules are imported on first use.
_LAZY = {
    "..deploy.control.fault": "Fault",
    "..deploy.local": "LocalCluster",
    "..deploy.machine.errors": "WaitTimeoutError",
    "..deploy.machine.waiting": "eventually wait_until",
    "..faults.fault_rule": "Action FaultRule Selector",
    "..faults.seen_request": "SeenPartition SeenRequest",
    "..proto.client_warnings.catalog": "ClientWarning WarningKind",
    ".async_waits": "async_eventually async_wait_until",
    ".bucket": "Bucket",
    ".delivery_checks": "DeliveryError",
    ".faults": "AsyncFault",
    ".group": "AsyncGroup Group",
    ".job_queue": "AsyncQueue DeadLetter Queue",
    ".kit": "AsyncKit Kit",
    ".moved_time": "AsyncMovedTime MovedTime",
    ".program": "AsyncProgram Program ProgramError",
    ".record": "Record",
    ".topic": "AsyncTopic Topic",
}

__all__ = [
    "Action",
    "AsyncFault",
    "AsyncGroup",
    "AsyncKit",
    "AsyncMovedTime",
    "AsyncProgram",
    "AsyncQueue",
    "AsyncTopic",
    "Bucket",
    "ClientWarning",
    "DeadLetter",
    "DeliveryError",
    "Fault",
    "FaultRule",
    "Group",
    "Kit",
    "LocalCluster",
    "MovedTime",
    "Program",
    "ProgramError",
    "Queue",
    "Record",
    "SeenPartition",
    "SeenRequest",
    "Selector",
    "Topic",
    "WaitTimeoutError",
    "WarningKind",
    "async_eventually",
    "async_wait_until",
    "eventually",
    "wait_until",
]


def __getattr__(name: str) -> Any:
    for module, names in _LAZY.items():
        if name in names.split():
            exported = globals()[name] = getattr(import_module(module, __name__), name)
            return exported
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
