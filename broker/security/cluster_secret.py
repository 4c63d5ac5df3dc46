"""Creates the cluster's secret if it has none. Brokers sign the tokens of their gRPC clients with it
(`login_token.py`).

The controllers create it together with the first SCRAM user. A cluster whose users all come from an identity provider
has no such user. So the broker adds one, with keys that no password leads to, and removes it again. The secret stays.
"""

import asyncio
import logging
import secrets
from collections.abc import Awaitable, Callable
from typing import Any, Final

from ...base.background import start_task
from ...cluster.image import MetadataImage
from ...cluster.security.scram_credential import ITERATIONS_MIN, ScramCredential, ScramMechanism
from ...proto.command_pb2 import AlterScramCredentialsCommand, Command, CommandResponse
from ...proto.scram_salt import new_salt

logger = logging.getLogger(__name__)

NOBODY: Final = "klamm-cluster-secret"
"""The name of the user that exists for a moment."""
_TIMEOUT_MS: Final = 5_000

type Submit = Callable[[Command, int], Awaitable[CommandResponse]]
"""Has a command carried out, and returns once this broker has replayed it. See `AdminCommands.submit`."""


class ClusterSecret:
    """Lives on one event loop."""

    def __init__(self, image: Callable[[], MetadataImage], submit: Submit) -> None:
        self._image = image
        self._submit = submit
        self._creating: asyncio.Task[None] | None = None

    async def ensure(self) -> bool:
        """Returns once there is a secret. False: it could not be created now, and the log says why.

        It is created even if the client that needs it disconnects.
        """
        if not self._image().secret:
            if self._creating is None:
                self._creating = start_task(self._create(), name="create-cluster-secret")
            await asyncio.wait({self._creating})
        return bool(self._image().secret)

    async def _create(self) -> None:
        mechanism = ScramMechanism.SCRAM_SHA_512
        keys = [secrets.token_bytes(mechanism.digest_bytes) for _ in range(2)]
        user = ScramCredential(NOBODY, mechanism, new_salt(), keys[0], keys[1], ITERATIONS_MIN).to_message()
        try:
            if await self._change(upsertions=[user]):
                await self._change(deletions=[user])
        finally:
            self._creating = None

    async def _change(self, **change: Any) -> bool:
        command = Command(alter_scram_credentials=AlterScramCredentialsCommand(**change))
        response = await self._submit(command, _TIMEOUT_MS)
        if response.error_code:
            logger.warning("cluster_secret_not_created error=%s", response.error_message)
        return not response.error_code
