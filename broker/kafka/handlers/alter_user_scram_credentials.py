"""AlterUserScramCredentials (key 51), version 0 (KIP-554): creates, replaces and deletes the credentials of users.

Clients send the salted password. Only the keys that are derived from it go to the controllers and into their journal.
"""

from ....cluster.security.scram_credential import ScramCredential, ScramMechanism
from ....proto import security_pb2
from ....proto.command_pb2 import AlterScramCredentialsCommand, Command
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
    RequestScramCredentialUpsertion,
)
from .create_acls import TIMEOUT_MS
from .shared.fields import error_message


async def handle(
    request: AlterUserScramCredentialsRequest, context: RequestContext
) -> AlterUserScramCredentialsResponse:
    """Decides each user by itself. Responds once this broker has the new credentials in its metadata."""
    users = dict.fromkeys(deletion.name for deletion in request.deletions)
    users |= dict.fromkeys(upsertion.name for upsertion in request.upsertions)
    command = AlterScramCredentialsCommand(
        upsertions=map(_upsertion, request.upsertions),
        deletions=[
            security_pb2.ScramCredential(user=deletion.name, mechanism=deletion.mechanism)
            for deletion in request.deletions
        ],
    )
    response = await context.commands.submit(Command(alter_scram_credentials=command), TIMEOUT_MS)
    if response.error_code:
        error = ErrorCode.of(response.error_code)
        return _response([(user, error, response.error_message) for user in users])
    altered = response.alter_scram_credentials.users
    return _response([(outcome.user, ErrorCode.of(outcome.error_code), outcome.error_message) for outcome in altered])


def _upsertion(wanted: RequestScramCredentialUpsertion) -> security_pb2.ScramCredential:
    try:
        mechanism = ScramMechanism(wanted.mechanism)
    except ValueError:  # the controllers refuse it, and go on with the others
        return security_pb2.ScramCredential(user=wanted.name, mechanism=wanted.mechanism)
    return ScramCredential.of_salted_password(
        wanted.name, mechanism, wanted.salted_password, wanted.salt, wanted.iterations
    ).to_message()


def _response(outcomes: list[tuple[str, ErrorCode, str]]) -> AlterUserScramCredentialsResponse:
    return AlterUserScramCredentialsResponse(
        throttle_time=NO_THROTTLE,
        results=tuple(
            AlterUserScramCredentialsResult(user=user, error_code=error, error_message=error_message(error, message))
            for user, error, message in outcomes
        ),
    )
