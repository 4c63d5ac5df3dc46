"""Tells those who run the console of masks that hide nothing."""

from starlette.requests import Request

from .records.masks import idle_mask_notices
from .site import visit_of


async def mask_notices(request: Request) -> list[str]:
    """Returns a sentence for each mask that fits no topic.

    A visitor who may not describe the cluster gets none, because a mask may name a topic that is hidden from them.
    """
    visit = visit_of(request)
    masks = visit.workspace.contents.masks
    if not masks:
        return []
    notices = idle_mask_notices(masks, await visit.admin().list_topics())
    if notices and visit.login and not (await visit.admin().describe_cluster()).may_describe_cluster:
        return []
    return notices
