"""Applies a user's permissions and quota to what the broker writes for a share group that this user has set up."""

from typing import TYPE_CHECKING, Final

from ...base.suggested_command import klamm_command
from ...cluster.group_settings import queue_topics
from ...cluster.security.acls import Operation, ResourceType
from ...proto.records.batch import Buffer
from ...proto.refusals import refusal_text
from ..bucket.downloading import Requester
from ..peers.appends import compressed_to_fit
from ..security.identity import ClientIdentity

if TYPE_CHECKING:
    from ...cluster.group_settings import Author, GroupSettings
    from ..security.authorizer import Authorizer
    from ..security.client_quotas import ClientQuotas

_UNCOMPRESSED_BYTES_MAX: Final = 1_024


class Authors:
    """One per broker. An author without a principal is no client, and has no limits."""

    def __init__(self, authorizer: Authorizer, quotas: ClientQuotas) -> None:
        self._authorizer = authorizer
        self._quotas = quotas

    @property
    def are_checked(self) -> bool:
        """True if the cluster has ACLs."""
        return self._authorizer.enabled

    def may(self, author: Author, operation: Operation, topic: str) -> bool:
        client = ClientIdentity(author.principal, author.host)
        return not author.principal or self._authorizer.allows(client, operation, ResourceType.TOPIC, topic)

    def retry_refusal(self, group_id: str, settings: GroupSettings, topic: str) -> str | None:
        """Returns why a group's released jobs may not return to this topic as new records, or None if they may."""
        if not self._authorizer.enabled:
            return None
        if topic not in queue_topics(group_id, settings.share_queue_topics):
            command = klamm_command("queues setup", group_id, options=["--topic", topic])
            return (
                f"the queue {group_id} was not set up for the topic {topic}. A user with Write on that topic can do so "
                f"with `{command}`"
            )

        author = settings.retry_author
        if not author.principal:
            reason = f"no user with Write on the topic {topic} has set up the queue {group_id}"
        elif not self.may(author, Operation.WRITE, topic):
            needs = refusal_text(author.principal, Operation.WRITE, ResourceType.TOPIC, topic)
            reason = f"{needs}, because that user has set up the queue {group_id}"
        else:
            return None
        topics = settings.share_queue_topics or topic
        command = klamm_command("configs alter", options=["--group", group_id, f"share.queue.topics={topics}"])
        return f"{reason}. A user with that permission can take it over with `{command}`"

    async def admit(self, author: Author, batch: Buffer, bytes_max: int) -> Buffer:
        """Compresses a batch of copies, and returns it when the author's quota allows to write it.

        :param bytes_max: the largest batch that the destination takes
        """
        batch = await compressed_to_fit(batch, min(bytes_max, _UNCOMPRESSED_BYTES_MAX))
        if author.principal:
            user = ClientIdentity(author.principal).user
            await self._quotas.admit_produce(user, "", self, len(batch))
        return batch


def requester_for(author: Author) -> Requester:
    """Returns the client that pays for what the broker downloads in an author's name."""
    identity = ClientIdentity(author.principal, author.host)
    return Requester(identity.owner, identity.user, "")
