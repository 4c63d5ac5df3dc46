"""The question that commands ask before they shorten a retention or turn compaction on."""

import time
from typing import TYPE_CHECKING

from ..client.structs import ConfigResource
from ..operations.retention import action_of, retention_losses
from .terminal import output

if TYPE_CHECKING:
    from ..client.admin import Admin


def confirm_retention(admin: Admin, change: ConfigResource, bootstrap_servers: str | None, *, yes: bool) -> None:
    """On a terminal, says what a change of settings would delete, and asks whether to go on.

    :raises typer.Abort: the answer is no
    """
    if not yes and output.is_interactive() and (losses := retention_losses(admin, change, int(time.time() * 1000))):
        output.confirm(action_of(change), bootstrap_servers, yes=False, details=losses)
