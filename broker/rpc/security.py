"""The calls of the gRPC service Broker for ACLs, quotas, SCRAM users, and the permissions of a client."""

from ipaddress import ip_address
from itertools import product
from typing import Final, override

from ...cluster.security.acls import AccessControlFilter, Operation, ResourceType, normal_host
from ...cluster.security.quotas import entity_parts
from ...cluster.security.scram_credential import ScramCredential, ScramMechanism
from ...node.security.principal_rules import DEFAULT_RULES
from ...proto import broker_pb2, security_pb2
from ...proto.broker_pb2 import DescribeRightsRequest, DescribeRightsResponse
from ...proto.command_pb2 import AlterScramCredentialsCommand, Command, ReplaceSecretCommand
from ...proto.errors import ErrorCode
from ...proto.identifiers import PERMISSIONS_PER_REQUEST_MAX
from ..security.identity import ClientIdentity, identify
from ..security.sasl.exchange import LoginError
from .admin import AdminCalls, passed_on
from .errors import Context, abort, abort_without, check_count

USERS_PER_REQUEST_MAX = 10_000
_CLIENT_BYTES_MAX: Final = 32 * 1024
_NAME_LENGTH_MAX: Final = 1024


class SecurityCalls(AdminCalls):
    """The part of `service.BrokerService` for access and logins."""

    CreateAcls = passed_on("create_acls", broker_pb2.CreateAclsResponse)
    DeleteAcls = passed_on("delete_acls", broker_pb2.DeleteAclsResponse)
    AlterClientQuotas = passed_on("alter_client_quotas", broker_pb2.AlterClientQuotasResponse)
    ImportScramCredentials = passed_on("alter_scram_credentials", broker_pb2.AlterUserScramCredentialsResponse)

    @override
    async def DescribeAcls(
        self, request: broker_pb2.DescribeAclsRequest, context: Context
    ) -> broker_pb2.DescribeAclsResponse:
        client = self._parts.seen_by(context)
        if client.permissions.is_free:
            await abort(context, ErrorCode.SECURITY_DISABLED)
        if not client.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE)
        try:
            wanted = AccessControlFilter.from_message(request.filter)
        except ValueError as error:
            await abort(context, ErrorCode.INVALID_REQUEST, str(error))
        entries = self._image().access_rules.matching(wanted)
        return broker_pb2.DescribeAclsResponse(entries=[entry.to_message() for entry in entries])

    @override
    async def DescribeUserScramCredentials(
        self, _: broker_pb2.DescribeUserScramCredentialsRequest, context: Context
    ) -> broker_pb2.DescribeUserScramCredentialsResponse:
        if not self._parts.seen_by(context).allows(Operation.DESCRIBE, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE)
        return broker_pb2.DescribeUserScramCredentialsResponse(
            credentials=[
                broker_pb2.UserScramCredential(
                    user=credential.user, mechanism=int(credential.mechanism), iterations=credential.iterations
                )
                for credential in self._image().scram_credentials.values()
            ]
        )

    @override
    async def ReplaceSecret(
        self, request: broker_pb2.ReplaceSecretRequest, context: Context
    ) -> broker_pb2.ReplaceSecretResponse:
        await self._submit(Command(replace_secret=ReplaceSecretCommand()), request, context)
        return broker_pb2.ReplaceSecretResponse()

    @override
    async def ExportScramCredentials(
        self, request: broker_pb2.ExportScramCredentialsRequest, context: Context
    ) -> broker_pb2.ExportScramCredentialsResponse:
        """Returns the stored SCRAM keys.

        Apache Kafka keeps them in its metadata log, where only its nodes can read them.

        It tells no password, but whoever has it can try passwords without being noticed, and pretend to be a broker.
        """
        await check_count(context, request.users, USERS_PER_REQUEST_MAX, "users")
        client = self._parts.seen_by(context).client
        authorizer = self._parts.authorizer
        if not authorizer.may_export_credentials(client):
            message = f"{client.principal} may not export passwords: only super users (super.users) may read them"
            await abort(context, ErrorCode.CLUSTER_AUTHORIZATION_FAILED, message)
        logins = self._parts.logins
        if not (logins is not None and logins.security.tls is not None) and not _is_on_this_machine(client.host):
            await abort(context, ErrorCode.INVALID_REQUEST, "others could read them on the network; connect with TLS")
        credentials = self._image().scram_credentials
        exported = [credentials[key] for key in product(request.users, ScramMechanism) if key in credentials]
        authorizer.log_export(client, len(exported))
        return broker_pb2.ExportScramCredentialsResponse(
            credentials=[credential.to_message() for credential in exported]
        )

    @override
    async def DescribeClientQuotas(
        self, _: broker_pb2.DescribeClientQuotasRequest, context: Context
    ) -> broker_pb2.DescribeClientQuotasResponse:
        if not self._parts.seen_by(context).allows(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE_CONFIGS)
        return broker_pb2.DescribeClientQuotasResponse(
            quotas=[
                security_pb2.ClientQuota(entity=entity_parts(entity), key=key, value=limit)
                for entity, limits in self._image().quotas.items()
                for key, limit in limits.items()
            ]
        )

    @override
    async def AlterUserScramCredentials(
        self, request: broker_pb2.AlterUserScramCredentialsRequest, context: Context
    ) -> broker_pb2.AlterUserScramCredentialsResponse:
        """Sets and deletes SCRAM credentials.

        Only the keys that are derived from a salted password go to the controllers and into their journal.
        """
        await check_count(context, request.upsertions, USERS_PER_REQUEST_MAX, "users")
        command = AlterScramCredentialsCommand(
            upsertions=map(_derived, request.upsertions),
            deletions=[
                security_pb2.ScramCredential(user=deletion.user, mechanism=deletion.mechanism)
                for deletion in request.deletions
            ],
        )
        response = await self._submit(Command(alter_scram_credentials=command), request, context)
        return broker_pb2.AlterUserScramCredentialsResponse(result=response.alter_scram_credentials)

    @override
    async def DescribeRights(self, request: DescribeRightsRequest, context: Context) -> DescribeRightsResponse:
        """Lets a program such as the schema registry apply the cluster's ACLs to its own clients."""
        caller = self._parts.seen_by(context)
        authorizer = self._parts.authorizer
        if request.ListFields() and not caller.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE)
        await check_count(context, request.rights, PERMISSIONS_PER_REQUEST_MAX, "permissions")
        try:
            client = self._client_in(request) or caller.client
            allowed = [authorizer.would_allow(client, *_permission(permission)) for permission in request.rights]
        except (ValueError, LoginError) as error:
            await abort(context, ErrorCode.INVALID_REQUEST, str(error))
        return DescribeRightsResponse(principal=client.principal, allowed=allowed, has_authorizer=authorizer.enabled)

    def _client_in(self, request: DescribeRightsRequest) -> ClientIdentity | None:
        """Returns the client that the request asks about.

        :raises ValueError, LoginError: the request names no valid client
        """
        if max(len(request.principal), len(request.host)) > _NAME_LENGTH_MAX:
            raise ValueError(f"the principal and the host may have at most {_NAME_LENGTH_MAX} characters")
        if len(request.certificate) > _CLIENT_BYTES_MAX:
            raise ValueError(f"the certificate may have at most {_CLIENT_BYTES_MAX} bytes")
        if request.HasField("certificate"):
            logins = self._parts.logins
            rules = DEFAULT_RULES if logins is None else logins.security.principal_rules
            return identify(request.host, request.certificate, rules)
        return ClientIdentity(request.principal, normal_host(request.host)) if request.HasField("principal") else None


def _is_on_this_machine(host: str) -> bool:
    """Returns True for a loopback address, and for an empty one, which a socket in the file system has."""
    try:
        return not host or ip_address(host).is_loopback
    except ValueError:
        return False


def _derived(upsertion: broker_pb2.UserScramCredentialUpsertion) -> security_pb2.ScramCredential:
    wanted = upsertion.credential
    try:
        mechanism = ScramMechanism(wanted.mechanism)
    except ValueError:  # the controllers refuse it, and go on with the others
        return security_pb2.ScramCredential(user=wanted.user, mechanism=wanted.mechanism)
    return ScramCredential.of_salted_password(
        wanted.user, mechanism, upsertion.salted_password, upsertion.salt, wanted.iterations
    ).to_message()


def _permission(permission: DescribeRightsRequest.Right) -> tuple[Operation, ResourceType, str | None]:
    """Decodes a permission that a client asks about.

    :raises ValueError: an unknown number, or a name that is too long
    """
    if len(permission.resource_name) > _NAME_LENGTH_MAX:
        raise ValueError(f"the name of a resource may have at most {_NAME_LENGTH_MAX} characters")
    name = permission.resource_name if permission.HasField("resource_name") else None
    return Operation(permission.operation), ResourceType(permission.resource_type), name
