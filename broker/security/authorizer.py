"""The one place where a broker decides about access, for Kafka's protocol and for gRPC.

Handlers ask it outside of everything that is shared between clients, such as encoded metadata. Decisions are remembered
until the ACLs or the settings change, so a change counts from the next request on.
"""

import logging
from collections.abc import Callable
from typing import Final

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.security.access_rules import AccessRules
from ...cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from ...cluster.security.tool_state import refusal_advice
from ...node.security.audit_trail import AuditTrail, Question
from ...node.security.authorization import Authorization
from ...node.security.derived_topics import is_allowed
from .identity import ClientIdentity

logger = logging.getLogger(__name__)

DECISIONS_MAX: Final = 100_000
"""Remembered decisions. With more, it forgets all of them."""
KEPT_MS: Final = 300_000
"""It also forgets them this often while new questions come, because many users, groups and topics never return."""
_NAME_LENGTH_MAX: Final = 249
"""Decisions about longer names are not remembered: clients can make up any number of them, and fill the memory."""


class Authorizer:
    """Lives on one event loop."""

    def __init__(self, authorization: Authorization, image: Callable[[], MetadataImage], clock: Clock) -> None:
        self._authorization = authorization
        self._image = image
        self._clock = clock
        self._trail = AuditTrail()
        self.denials = 0  # since the start, also those that the log has left out
        self._has_warned = False
        self._rules: AccessRules | None = None
        self._configs: object = None
        self._generation = 0
        self._forget_ms = 0
        self._known: dict[Question, bool] = {}
        self._any: dict[tuple[str, str, Operation, ResourceType], bool] = {}

    @property
    def authorization(self) -> Authorization:
        """The settings of this broker."""
        return self._authorization

    @property
    def enabled(self) -> bool:
        """False: everybody may do everything, and there are no rules to ask for."""
        return self._authorization.enabled

    @property
    def generation(self) -> int:
        """A number that changes whenever a decision may have changed. It is 0 if everybody may do everything."""
        if self._authorization.enabled:
            image = self._image()
            # The settings say which topics hold copies of another one's records.
            if image.access_rules is not self._rules or image.configs is not self._configs:
                self._rules = image.access_rules
                self._configs = image.configs
                self._generation += 1
                self._forget()
        return self._generation

    def allows(
        self,
        client: ClientIdentity,
        operation: Operation,
        resource_type: ResourceType,
        name: str = CLUSTER_NAME,
        *,
        audited: bool = True,
    ) -> bool:
        """Returns whether the client may do this.

        :param audited: False if the client has not asked for this resource by name, for example in a list of all topics
        """
        rules = self._current_rules()
        if rules is None or (client.is_local_operator and operation is Operation.DESCRIBE):
            return True  # whoever runs the nodes sees what is wrong with them: `klamm status`
        question = Question(client.principal, client.host, operation, resource_type, name)
        allowed = self._known.get(question)
        if allowed is None:
            if (now_ms := self._clock.monotonic_ms()) >= self._forget_ms:
                self._forget_ms = now_ms + KEPT_MS
                self._forget()
            allowed = is_allowed(question, self._image(), self._authorization)
            if len(name) <= _NAME_LENGTH_MAX:
                self._known[question] = allowed
            if allowed:
                self._trail.allowed(question)
        if not allowed and audited:
            self.log_denial(question)
        return allowed

    def may_export_credentials(self, client: ClientIdentity) -> bool:
        """Returns True for super users only, whatever an entry says.

        Nobody may without an authorizer, because everybody could.
        """
        allowed = self.enabled and client.principal in self._authorization.super_users
        if not allowed:
            self.log_denial(Question(client.principal, client.host, Operation.ALL, ResourceType.CLUSTER, CLUSTER_NAME))
        return allowed

    def log_export(self, client: ClientIdentity, count: int) -> None:
        """Logs that the client has read this many salted password hashes."""
        self._trail.credentials_exported(client.principal, client.host, count)

    def allows_any(self, client: ClientIdentity, operation: Operation, resource_type: ResourceType) -> bool:
        """Returns whether there can be a resource of this type with which the client may do this (KIP-679)."""
        rules = self._current_rules()
        if rules is None:
            return True
        question = (client.principal, client.host, operation, resource_type)
        allowed = self._any.get(question)
        if allowed is None:  # it looks at all of the principal's entries
            allowed = self._any[question] = self._authorization.allows_any(rules, *question)
        return allowed

    def would_allow(
        self, client: ClientIdentity, operation: Operation, resource_type: ResourceType, name: str | None
    ) -> bool:
        """Answers like `allows`, or like `allows_any` without a name.

        The audit trail gets nothing: another client is asking.
        """
        if not self.enabled or name is None:
            return self.allows_any(client, operation, resource_type)
        question = Question(client.principal, client.host, operation, resource_type, name)
        return is_allowed(question, self._image(), self._authorization)

    def advice(self, operation: Operation, resource_type: ResourceType, name: str) -> str:
        """Returns the end of a refusal's sentence if the usual permission is not enough, and otherwise ""."""
        return refusal_advice(operation, resource_type, name, self._image())

    def _current_rules(self) -> AccessRules | None:
        """Returns the ACLs, or None if everybody may do everything. Forgets decisions that are old or too many."""
        if len(self._known) + len(self._any) >= DECISIONS_MAX:
            self._forget()
        return self._rules if self.generation else None

    def _forget(self) -> None:
        self._known = {}
        self._any = {}

    def metadata_applied(self, image: MetadataImage) -> None:
        """Warns once if the cluster has ACLs that this broker does not check. Only its own file can say so."""
        if not (self.enabled or self._has_warned) and image.access_rules.entries:
            self._has_warned = True
            logger.warning(
                "acls_not_checked acls=%d reason=this broker ignores them, because %s",
                len(image.access_rules.entries),
                "its file lacks authorizer.class.name; set it as at the other nodes, or it cannot start again"
                if self._authorization.lacks_line
                else "authorizer.class.name is none",
            )

    def log_denial(self, question: Question) -> None:
        """Records a denial that was decided elsewhere by the same rules."""
        self.denials += 1
        self._trail.denied(question, self._clock.monotonic_ms())
