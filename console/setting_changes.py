"""Changes a setting of a topic or of brokers, and asks first if that deletes records."""

import asyncio
import time

from starlette.datastructures import FormData
from starlette.requests import Request

from ..client import Admin, ConfigResource
from ..operations.retention import action_of, retention_losses
from .site import UnconfirmedError, visit_of


async def alter_setting(request: Request, form: FormData, change: ConfigResource) -> None:
    """Makes the change that a form asks for.

    :raises UnconfirmedError: it shortens a retention or turns compaction on, and the visitor has not confirmed that
    """
    visit = visit_of(request)

    def losses() -> list[str]:
        with Admin(**visit.workspace.settings) as admin:
            return retention_losses(admin, change, int(time.time() * 1000))

    if "confirmed" not in form and (lost := await asyncio.to_thread(losses)):
        raise UnconfirmedError(action_of(change), lost)
    await visit.admin().alter_configs([change])
