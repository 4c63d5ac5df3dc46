"""A client and its permissions. Every class in this package checks its calls against them."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from ...cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from ...node.security.audit_trail import log_change
from ...node.security.settings_access import AUTHORIZATION_FAILED, settings_resource
from ...proto.errors import ErrorCode
from ...proto.refusals import refusal_text
from ..security.authorizer import Authorizer
from ..security.identity import ClientIdentity
from .denials import Denial, Denials


@dataclass(frozen=True, slots=True)
class Client:
    """One client of this broker."""

    identity: ClientIdentity
    authorizer: Authorizer
    denials: Denials | None = field(default=None, compare=False)  # None: nobody will explain them

    @property
    def is_free(self) -> bool:
        """True if nobody's permissions are checked."""
        return not self.authorizer.enabled

    def may(
        self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME, *, audited: bool = True
    ) -> bool:
        """Returns True if the client may do this; see `Authorizer.allows`."""
        allowed = self.authorizer.allows(self.identity, operation, resource_type, name, audited=audited)
        if audited and not allowed:
            self.note_denial(operation, resource_type, name)
        return allowed

    def note_denial(self, operation: Operation, resource_type: ResourceType, name: str) -> None:
        """Remembers a missing permission for the response."""
        if self.denials is not None:
            # Only topics can be reached without their names: by an id, or as the topics of a group.
            is_hidden = resource_type is ResourceType.TOPIC and not _SeesTopic(self)(name)
            advice = "" if is_hidden else self.authorizer.advice(operation, resource_type, name)
            self.denials.add(Denial(self.identity.principal, operation, resource_type, name, is_hidden, advice))

    def needs(self, operation: Operation, resource_type: ResourceType, name: str) -> str:
        """Returns the text of a refusal. The client must have sent the name itself, or be allowed to see it."""
        text = refusal_text(self.identity.principal, operation, resource_type, name)
        return text + self.advice(operation, resource_type, name)

    def advice(self, operation: Operation, resource_type: ResourceType, name: str) -> str:
        """Returns what the client needs besides the usual permission, as the end of a sentence, or ""."""
        if resource_type is ResourceType.TOPIC and not _SeesTopic(self)(name):
            return ""  # the advice would tell that the topic exists, and is a copy
        return self.authorizer.advice(operation, resource_type, name)

    def log_change(self, kind: str, **fields: object) -> None:
        """Adds a change to the audit trail that this broker makes without the controllers."""
        log_change(self.identity.principal, self.identity.host, kind, fields)

    @property
    def sees_topic(self) -> Callable[[str], bool] | None:
        """Whether the client may know of a topic; None if everybody may know of everything."""
        return None if self.is_free else _SeesTopic(self)

    @property
    def sees_group(self) -> Callable[[str], bool] | None:
        """Whether the client may know of a group; None if everybody may know of everything."""
        return None if self.is_free else partial(self.may, Operation.DESCRIBE, ResourceType.GROUP, audited=False)

    def topics(self, operation: Operation, names: Iterable[str], *, audited: bool = True) -> frozenset[str]:
        """Returns those of the topics with which the client may do this."""
        return frozenset(
            name for name in frozenset(names) if self.may(operation, ResourceType.TOPIC, name, audited=audited)
        )

    def group_error(self, operation: Operation, group_id: str) -> ErrorCode:
        """Returns GROUP_AUTHORIZATION_FAILED, or NONE if the client may do this with the group."""
        return ErrorCode.NONE if self.may(operation, ResourceType.GROUP, group_id) else _GROUP

    def transactional_id_error(self, operation: Operation, transactional_id: str) -> ErrorCode:
        """Returns TRANSACTIONAL_ID_AUTHORIZATION_FAILED, or NONE if the client may do this with the id."""
        return ErrorCode.NONE if self.may(operation, ResourceType.TRANSACTIONAL_ID, transactional_id) else _ID

    def settings_error(self, resource_type: int, name: str) -> ErrorCode:
        """Returns the error if the client may not see the settings of a resource, or NONE.

        The type has Kafka's number.
        """
        kind, name = settings_resource(resource_type, name)
        return ErrorCode.NONE if self.may(Operation.DESCRIBE_CONFIGS, kind, name) else AUTHORIZATION_FAILED[kind]


@dataclass(frozen=True, slots=True)
class _SeesTopic:
    client: Client

    def __call__(self, name: str) -> bool:
        return self.client.may(Operation.DESCRIBE, ResourceType.TOPIC, name, audited=False)


_GROUP = ErrorCode.GROUP_AUTHORIZATION_FAILED
_ID = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
