"""AlterClientQuotas (key 49), versions 0 and 1 (flexible): sets and removes quotas (KIP-546)."""

from collections.abc import Iterable

from ....proto.command_pb2 import AlterClientQuotasCommand, AlteredQuotaEntity, Command
from ....proto.errors import ErrorCode
from ....proto.security_pb2 import ClientQuota, QuotaEntityPart
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    EntityData,
    EntryData,
    RequestEntryData,
)
from .create_acls import TIMEOUT_MS
from .shared.fields import error_message


async def handle(request: AlterClientQuotasRequest, context: RequestContext) -> AlterClientQuotasResponse:
    """Decides each entity by itself. Responds once this broker has the new quotas in its metadata."""
    entities = [_entity(entry) for entry in request.entries]
    commands = context.commands
    response = commands.refusal(Command(alter_client_quotas=AlterClientQuotasCommand())) or await commands.submit(
        Command(alter_client_quotas=_command(request, entities)), TIMEOUT_MS
    )
    if response.error_code:
        error = ErrorCode.of(response.error_code)
        return _response([_refused(entity, error, response.error_message) for entity in entities])
    return _response(response.alter_client_quotas.entities)


def _command(request: AlterClientQuotasRequest, entities: list[list[QuotaEntityPart]]) -> AlterClientQuotasCommand:
    quotas = [
        ClientQuota(entity=entity, key=change.key, value=None if change.remove else change.value)
        for entity, entry in zip(entities, request.entries, strict=True)
        for change in entry.ops
    ]
    return AlterClientQuotasCommand(quotas=quotas, validate_only=request.validate_only)


def _entity(entry: RequestEntryData) -> list[QuotaEntityPart]:
    return [QuotaEntityPart(type=part.entity_type, name=part.entity_name) for part in entry.entity]


def _refused(entity: list[QuotaEntityPart], error: ErrorCode, message: str = "") -> AlteredQuotaEntity:
    return AlteredQuotaEntity(entity=entity, error_code=error, error_message=message)


def _response(outcomes: Iterable[AlteredQuotaEntity]) -> AlterClientQuotasResponse:
    entries = []
    for outcome in outcomes:
        error = ErrorCode.of(outcome.error_code)
        entity = tuple(
            EntityData(entity_type=part.type, entity_name=part.name if part.HasField("name") else None)
            for part in outcome.entity
        )
        entries.append(
            EntryData(error_code=error, error_message=error_message(error, outcome.error_message), entity=entity)
        )
    return AlterClientQuotasResponse(throttle_time=NO_THROTTLE, entries=tuple(entries))
