"""Sets the quotas of a broker under test."""

from uuid import uuid4

from harness.kafka_listener import OneBroker
from klamm.cluster.security.quotas import USER, QuotaEntity, entity_parts
from klamm.proto.command_pb2 import AlterClientQuotasCommand, Command
from klamm.proto.errors import ErrorCode
from klamm.proto.security_pb2 import ClientQuota

EVERYBODY: QuotaEntity = ((USER, None),)


async def limit(broker: OneBroker, entity: QuotaEntity, **limits: float) -> None:
    """Gives the entity these quotas, such as `producer_byte_rate=1000`."""
    quotas = [ClientQuota(entity=entity_parts(entity), key=key, value=value) for key, value in limits.items()]
    command = Command(request_id=uuid4().bytes, alter_client_quotas=AlterClientQuotasCommand(quotas=quotas))
    response = await broker.kafka.controllers.submit(command, timeout_ms=1_000)
    assert [each.error_code for each in response.alter_client_quotas.entities] == [ErrorCode.NONE]
