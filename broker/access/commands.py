"""Checks a client's permissions before its commands go to the controllers.

A command about several topics is carried out for those that the client may change; the others get an error. Any other
command is refused as a whole.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from ...cluster.image import MetadataImage
from ...cluster.security.acls import Operation, ResourceType
from ...cluster.security.quotas import address_mistake
from ...node.process.time_slice import TimeSlice
from ...node.security.command_permissions import missing_permission
from ...node.security.settings_access import AUTHORIZATION_FAILED, further_permissions, settings_resource
from ...proto import command_pb2
from ...proto.command_pb2 import Command, CommandResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import ENTRIES_PER_COMMAND_MAX, TopicId
from ...proto.refusals import REFUSED_RESOURCE
from ..membership.commands import AdminCommands
from ..security.client_quotas import NAME_LENGTH_MAX
from .client import Client
from .client_watch import ClientWatch
from .denials import DENIALS_MAX

_ABOUT_ACLS: Final = frozenset({"create_acls", "delete_acls"})
_DISABLED: Final = ErrorCode.SECURITY_DISABLED
_TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED


class _Items(NamedTuple):
    """How a command with one entry for each topic is divided."""

    entries: str  # the field with the entries, in the command and in its result
    operation: Operation
    refused: Callable[[Any], Any]  # the outcome for an entry


def _refused_topic(entry: Any, error: ErrorCode = _TOPIC) -> command_pb2.TopicOutcome:
    topic_id = getattr(entry, "topic_id", b"")
    return command_pb2.TopicOutcome(name=entry.name, topic_id=topic_id, error_code=error, error_message=error.message)


_DIVISIBLE: Final = {
    "create_topics": _Items(
        "topics",
        Operation.CREATE,
        lambda entry: command_pb2.CreatedTopic(name=entry.name, error_code=_TOPIC, error_message=_TOPIC.message),
    ),
    "delete_topics": _Items("topics", Operation.DELETE, _refused_topic),
    "create_partitions": _Items("topics", Operation.ALTER, _refused_topic),
    "incremental_alter_configs": _Items("resources", Operation.ALTER_CONFIGS, lambda entry: _refused_configs(entry)),
}


def _refused_configs(entry: command_pb2.AlterConfigsResource) -> command_pb2.AlterConfigsOutcome:
    error = AUTHORIZATION_FAILED[settings_resource(entry.resource_type, entry.resource_name)[0]]
    return command_pb2.AlterConfigsOutcome(
        resource_type=entry.resource_type,
        resource_name=entry.resource_name,
        error_code=error,
        error_message=error.message,
    )


class ClientCommands:
    """Submits commands for one client."""

    __slots__ = ("_client", "_client_id", "_commands", "_on_throttle", "_watch")

    def __init__(
        self,
        commands: AdminCommands,
        client: Client,
        client_id: str,
        on_throttle: Callable[[int], None],
        watch: ClientWatch,
    ) -> None:
        """Wraps the commands for one client.

        `on_throttle` is called with the milliseconds for which the client should pause after a command.
        """
        self._commands = commands
        self._client = client
        self._client_id = client_id[:NAME_LENGTH_MAX]  # it goes into the controllers' journal
        self._on_throttle = on_throttle
        self._watch = watch

    async def submit(self, command: Command, timeout_ms: int) -> CommandResponse:
        """Submits what the client's permissions allow; see `AdminCommands.submit`.

        The controllers learn for whom the broker asks.
        """
        self._sign(command)
        kind = command.WhichOneof("command") or ""
        if self._client.is_free and kind in _ABOUT_ACLS:
            return CommandResponse(error_code=_DISABLED, error_message=_DISABLED.message)
        items = _DIVISIBLE.get(kind)
        if items is not None and not self._client.is_free and not self._may_create_any(kind):
            return await self._submit_allowed(command, kind, items, timeout_ms)
        return self.refusal(command) or await self._submit(command, timeout_ms)

    def refusal(self, command: Command) -> CommandResponse | None:
        """Returns the response if the client lacks a permission for this command, else None.

        A handler whose command can be far larger than its request first asks with an empty one.
        """
        self._sign(command)
        missing = missing_permission(command, self._commands.image(), self._client.authorizer.authorization)
        if missing is None:
            return None
        question = missing.question
        self._client.authorizer.log_denial(question)
        self._client.note_denial(question.operation, question.resource_type, question.name)
        return CommandResponse(error_code=missing.error, error_message=missing.message)

    def _sign(self, command: Command) -> None:
        identity = self._client.identity
        command.principal = identity.principal
        command.client_host = identity.host
        command.client_id = self._client_id

    def _sign_creation(self, command: Command) -> None:
        self._sign(command)
        self._watch.creates_by_use(topic.name for topic in command.create_topics.topics)

    async def _submit(self, command: Command, timeout_ms: int) -> CommandResponse:
        # Not for the controllers to decide: versions of Python differ in the addresses that they accept.
        mistake = address_mistake(command.alter_client_quotas.quotas)
        if mistake is not None:
            return CommandResponse(error_code=ErrorCode.INVALID_REQUEST, error_message=mistake)
        response = await self._commands.submit(command, timeout_ms)
        self._on_throttle(response.throttle_time_ms)
        if response.error_code in REFUSED_RESOURCE:  # the controllers do not say which permission is missing
            return self.refusal(command) or response
        if not command.create_topics.validate_only:
            self._watch.created(command.create_topics.topics, response.create_topics.topics)
        return response

    def _may_create_any(self, kind: str) -> bool:
        return kind == "create_topics" and self._client.may(Operation.CREATE, ResourceType.CLUSTER, audited=False)

    async def _submit_allowed(self, command: Command, kind: str, items: _Items, timeout_ms: int) -> CommandResponse:
        entries = getattr(getattr(command, kind), items.entries)
        if len(entries) > ENTRIES_PER_COMMAND_MAX:
            message = f"at most {ENTRIES_PER_COMMAND_MAX} {items.entries} in one request"
            return CommandResponse(error_code=ErrorCode.INVALID_REQUEST, error_message=message)
        image = self._commands.image()
        time_slice = TimeSlice()
        asked = list(entries)
        refusals = []
        refused_count = 0
        for entry in asked:
            refusal = self._entry_refusal(entry, items, image)
            if refusal is not None:
                refused_count += 1
                if refused_count > DENIALS_MAX:
                    refusal.error_message = ErrorCode.of(refusal.error_code).message
            refusals.append(refusal)
            await time_slice.pause()
        allowed = [entry for entry, refusal in zip(asked, refusals, strict=True) if refusal is None]
        if allowed and len(allowed) == len(asked):
            return await self._submit(command, timeout_ms)
        del entries[:]
        entries.extend(allowed)
        response = CommandResponse()
        if allowed:  # a client without permissions gets nothing into the controllers' journal
            response = await self._submit(command, timeout_ms)
            if response.error_code:
                return response
        outcomes = getattr(getattr(response, kind), items.entries)
        decided = iter(list(outcomes))
        del outcomes[:]
        outcomes.extend(next(decided) if refusal is None else refusal for refusal in refusals)
        return response

    def _entry_refusal(self, entry: Any, items: _Items, image: MetadataImage) -> Any | None:
        """Returns the outcome for an entry that the controllers are not asked about; None if they are."""
        client = self._client
        if isinstance(entry, command_pb2.AlterConfigsResource):
            return self._configs_refusal(entry, image)
        name = entry.name
        if isinstance(entry, command_pb2.TopicReference) and not name:
            name = _name_of(entry.topic_id, image)
            if name is None:  # the controllers may know the topic already, and then check the permission themselves
                may_delete = client.authorizer.allows_any(client.identity, items.operation, ResourceType.TOPIC)
                return None if may_delete else _refused_topic(entry, ErrorCode.UNKNOWN_TOPIC_ID)
        if client.may(items.operation, ResourceType.TOPIC, name):
            return None
        return self._with_advice(items.refused(entry), items.operation, ResourceType.TOPIC, name)

    def _configs_refusal(
        self, entry: command_pb2.AlterConfigsResource, image: MetadataImage
    ) -> command_pb2.AlterConfigsOutcome | None:
        resource_type, name = settings_resource(entry.resource_type, entry.resource_name)
        if not self._client.may(Operation.ALTER_CONFIGS, resource_type, name):
            return self._with_advice(_refused_configs(entry), Operation.ALTER_CONFIGS, resource_type, name)
        for permission in further_permissions(entry, image):
            if not self._client.may(permission.operation, permission.resource_type, permission.name):
                outcome = _refused_configs(entry)
                outcome.error_code = AUTHORIZATION_FAILED[permission.resource_type]
                needs = self._client.needs(permission.operation, permission.resource_type, permission.name)
                outcome.error_message = f"{needs}. {permission.refusal}"
                return outcome
        return None

    def _with_advice[Outcome: (command_pb2.AlterConfigsOutcome, command_pb2.CreatedTopic, command_pb2.TopicOutcome)](
        self, outcome: Outcome, operation: Operation, resource_type: ResourceType, name: str
    ) -> Outcome:
        """Replaces Kafka's general message if Klamm asks for more than Kafka, because nobody could guess that."""
        if self._client.advice(operation, resource_type, name):
            outcome.error_message = self._client.needs(operation, resource_type, name)
        return outcome

    async def create_missing(self, names: Iterable[str], *, slowly: bool = False) -> frozenset[str]:
        """Creates missing topics on first use. Returns the names of those that the client may not create.
        `slowly` is for `AutomaticCreation`."""
        names = list(names)
        if self._client.is_free or not self._commands.auto_create_topics:
            await self._commands.create_missing(names, self._sign_creation, slowly)
            return frozenset()
        topics = self._commands.image().topics
        missing = [name for name in names if name not in topics]
        if self._may_create_any("create_topics"):
            await self._commands.create_missing(missing, self._sign_creation, slowly)
            return frozenset()
        allowed = self._client.topics(Operation.CREATE, missing)
        await self._commands.create_missing((name for name in missing if name in allowed), self._sign_creation, slowly)
        return frozenset(missing) - allowed


def _name_of(topic_id: bytes, image: MetadataImage) -> str | None:
    return image.topic_names.get(TopicId(bytes=topic_id)) if len(topic_id) == 16 else None
