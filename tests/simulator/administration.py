"""What the simulated operator of a cluster does: administrative commands of the SDK, in a process of its own."""

from collections.abc import Callable, Coroutine
from typing import Any, Final

from klamm.client import AsyncAdmin
from klamm.proto.errors import KafkaError
from simulator.worlds.cluster import ClusterWorld

type Work = Callable[[AsyncAdmin], Coroutine[Any, Any, Any]]
_HOST_NUMBER: Final = 250
_REQUEST_TIMEOUT_MS: Final = 3_000


def operate(world: ClusterWorld, what: str, work: Work) -> None:
    """Starts an administrative command, and ignores a refusal."""
    world.transcript.note(what)
    operator = world.client("operator", _HOST_NUMBER)
    world.tasks.append(operator.run(lambda: world.loop.create_task(_carry_out(world, what, work))))


async def _carry_out(world: ClusterWorld, what: str, work: Work) -> None:
    admin = AsyncAdmin(bootstrap_servers=world.bootstrap_servers, request_timeout_ms=_REQUEST_TIMEOUT_MS)
    try:
        await work(admin)
    except KafkaError as error:
        world.transcript.note(f"refused {what} error={type(error).__name__}")
    finally:
        await admin.close()
