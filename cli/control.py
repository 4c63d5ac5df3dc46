"""Shared by the commands for a cluster of `klamm up --testing`: how they reach it, and how they select requests."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import fields
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from ..base.escaping import error_lines
from ..deploy.control.remote import RemoteControl
from ..deploy.machine.standing_cluster import load_test_cluster, option_for
from ..faults.seen_request import SeenRequest
from .terminal.output import client_errors, fail

if TYPE_CHECKING:
    from ..testing.kit import Kit

CHECK_FAILED: Final = 3
"""The exit code when the command worked, but the event that the test expects did not happen."""

Api = Annotated[
    str | None,
    typer.Argument(help="The request, such as Produce, or GetSchema for the schema registry. Default: all."),
]
Topic = Annotated[str | None, typer.Option(help="Only requests about this topic.")]
Partition = Annotated[int | None, typer.Option(help="Only requests about this partition.")]
Group = Annotated[str | None, typer.Option(help="Only requests about this consumer group.")]
TransactionalId = Annotated[str | None, typer.Option(help="Only requests with this transactional id.")]
Subject = Annotated[str | None, typer.Option(help="Only requests to the schema registry about this subject.")]
Client = Annotated[str | None, typer.Option(help="Only requests with this client id.")]
User = Annotated[str | None, typer.Option(help="Only requests of this user.")]
Broker = Annotated[int | None, typer.Option(help="Only requests to this broker.")]


@contextmanager
def control_of(folder: Path) -> Iterator[RemoteControl]:
    """Yields the cluster's control server. If it rejects a request as invalid, the command exits with code 2.

    :raises ClusterStateError: the folder has no test cluster
    """
    layout = load_test_cluster(folder, option_for(folder)).layout
    with client_errors():
        try:
            yield RemoteControl(layout, option_for(folder))
        except ValueError as error:
            fail(error_lines(error), code=2)


@contextmanager
def kit_of(folder: Path) -> Iterator[Kit]:
    """Attaches a kit to the test cluster, for commands that need more than `control_of` offers."""
    from ..testing.kit import Kit  # imported here, because it imports grpc

    with control_of(folder) as control:
        control.ended_count()  # if the cluster is down, the error has the right command
        with Kit.attach(folder) as klamm:
            yield klamm


def request_as_json(request: SeenRequest) -> dict[str, Any]:
    """Returns the fields that a test in Python sees in its `repr`."""

    def plain(value: Any) -> dict[str, Any]:
        return {field.name: getattr(value, field.name) for field in fields(value) if field.repr}

    return plain(request) | {"partitions": [plain(partition) for partition in request.partitions]}
