"""Share sessions (KIP-932): what a broker remembers of a member between its ShareFetch and ShareAcknowledge requests.

Epoch 0 opens a session, -1 closes it, and every other request must have the next epoch. A session also ends with the
connection that has used it last, and when its member has sent nothing for too long. Its records are released then.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from .....base.budget import Budget
from .....proto.errors import ErrorCode
from .....proto.identifiers import TopicIdPartition
from .....proto.kafka_types import ELEMENTS_FOR_ANYBODY, ClientLimit
from .fetch_session import CACHED_PARTITIONS_MAX

if TYPE_CHECKING:
    from ....security.identity import ClientIdentity
    from ....shares.share_member import ShareMember

INITIAL_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
_EPOCH_MAX: Final = 2**31 - 1

type _Key = tuple[str, str]
"""The ids of the group and of the member."""


class ShareSession:
    """The share session of one member at this broker."""

    __slots__ = ("client", "connection_id", "member", "next_epoch", "partitions")

    def __init__(self, member: ShareMember, client: ClientIdentity, connection_id: int) -> None:
        self.member: Final = member
        self.client: Final = client
        self.connection_id = connection_id
        self.next_epoch = 1
        self.partitions: Final[dict[TopicIdPartition, None]] = {}  # those to fetch from

    def change(
        self, added: Iterable[TopicIdPartition], forgotten: Iterable[TopicIdPartition], limit: ClientLimit
    ) -> bool:
        """Adds and removes partitions. Returns False if the session now has more than the client can use."""
        size_before = len(self.partitions)
        self.partitions.update(dict.fromkeys(added))
        for partition in forgotten:
            self.partitions.pop(partition, None)
        size = len(self.partitions)
        return size <= max(size_before, ELEMENTS_FOR_ANYBODY) or size <= limit()


class ShareSessions:
    """The share sessions of one broker. `SharePartitionManager` limits their number."""

    def __init__(self) -> None:
        self._sessions: dict[_Key, ShareSession] = {}
        self._by_connection: dict[int, dict[ShareSession, None]] = {}
        self.budget: Final[Budget[ShareSession]] = Budget("share_session_partitions", CACHED_PARTITIONS_MAX)

    def __len__(self) -> int:
        return len(self._sessions)

    def open(self, member: ShareMember, client: ClientIdentity, connection_id: int) -> ShareSession:
        """Opens a session, which lasts as long as `member`.

        Opening that has already closed the member's earlier session.
        """
        session = self._sessions[member.group_id, member.member_id] = ShareSession(member, client, connection_id)
        self._by_connection.setdefault(connection_id, {})[session] = None
        member.close_when_idle(lambda: self._forget(session))
        return session

    def count(self, session: ShareSession) -> bool:
        """Counts the partitions of a session that has changed. False if they exceed its user's share."""
        self.budget.release(session)
        return self.budget.take(session, session.client.owner, len(session.partitions))

    def is_of(self, group_id: str, member_id: str, client: ClientIdentity) -> bool:
        """Returns True if the member has a session here, which this client's user has opened."""
        session = self._sessions.get((group_id, member_id))
        return session is not None and session.client.principal == client.principal

    def resume(
        self, group_id: str, member_id: str, epoch: int, client: ClientIdentity, connection_id: int
    ) -> ShareSession | ErrorCode:
        """Returns the session for a request that does not open one. A wrong epoch leaves it as it is."""
        session = self._sessions.get((group_id, member_id))
        if session is None or session.client.principal != client.principal:
            return ErrorCode.SHARE_SESSION_NOT_FOUND
        if epoch not in (session.next_epoch, FINAL_EPOCH):
            return ErrorCode.INVALID_SHARE_SESSION_EPOCH
        session.next_epoch = session.next_epoch % _EPOCH_MAX + 1
        if connection_id != session.connection_id:
            self._leave_connection(session)
            session.connection_id = connection_id
            self._by_connection.setdefault(connection_id, {})[session] = None
        return session

    def connection_closed(self, connection_id: int, *, by_broker: bool = False) -> None:
        """Releases the records of the connection's members at once, instead of when their locks end."""
        for session in tuple(self._by_connection.get(connection_id, ())):
            session.member.close(by_broker=by_broker)

    def _forget(self, session: ShareSession) -> None:
        del self._sessions[session.member.group_id, session.member.member_id]
        self.budget.release(session)
        self._leave_connection(session)

    def _leave_connection(self, session: ShareSession) -> None:
        others = self._by_connection[session.connection_id]
        del others[session]
        if not others:
            del self._by_connection[session.connection_id]
