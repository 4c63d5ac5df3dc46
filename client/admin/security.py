"""The methods of Admin and AsyncAdmin for access control lists (ACLs), quotas, and users that log in by SCRAM.

Their names follow kafka-python. The cluster checks ACLs only if its nodes have an authorizer (`authorizer.class.name`).
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, NamedTuple, override

from ...proto import broker_pb2 as pb
from ...proto import command_pb2 as cmd
from ...proto.access_control import AccessControlEntry, AccessControlFilter, user_name_mistake
from ...proto.errors import ErrorCode, error_for
from ...proto.scram_salt import new_salt
from ...proto.security_pb2 import ClientQuota as Quota
from ...proto.security_pb2 import QuotaEntityPart, ScramCredential
from ..threads import in_thread

SCRAM_MECHANISMS: Final = {"SCRAM-SHA-256": 1, "SCRAM-SHA-512": 2}
_DIGESTS: Final = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
SCRAM_ITERATIONS: Final = 4096
_ITERATIONS_MAX: Final = 16384
_ITEMS_PER_REQUEST: Final = 1000


class UserScramCredential(NamedTuple):
    """One way in which a user can log in."""

    user: str
    mechanism: str  # SCRAM-SHA-256 or SCRAM-SHA-512
    iterations: int


@dataclass(frozen=True, slots=True, repr=False)
class StoredCredential:
    """The salted hash that the cluster stores of a user's password, for one mechanism."""

    user: str
    mechanism: str
    iterations: int
    salt: bytes
    stored_key: bytes
    server_key: bytes

    @override
    def __repr__(self) -> str:
        return f"StoredCredential({self.user!r}, {self.mechanism!r})"


class ClientQuota(NamedTuple):
    """The limits for some clients (KIP-546)."""

    entity: Mapping[str, str | None]
    """`user` and `client-id`, or one of them, or `ip`. None stands for all that have no limit of their own."""
    limits: Mapping[str, float | None]
    """Such as `producer_byte_rate`. None removes a limit."""


_DEFAULT: Final = "SCRAM-SHA-512"


class AsyncSecurityAdmin:
    """The methods of AsyncAdmin for access and logins."""

    async def _call(self, name: str, request: Any, timeout_ms: int | None) -> Any:
        raise NotImplementedError

    @property
    def _login_mechanism(self) -> str | None:
        """How this client itself logs in, if it does."""
        return None

    # --- ACLs ------------------------------------------------------------------------------------------------

    async def describe_acls(self, acl_filter: AccessControlFilter | None = None) -> list[AccessControlEntry]:
        """Returns the ACLs that a filter matches.

        :param acl_filter: selects the ACLs. The default is all.
        :raises SecurityDisabledError: the cluster has no authorizer
        :raises ClusterAuthorizationFailedError: the user may not describe the cluster
        """
        wanted = (acl_filter or AccessControlFilter()).to_message()
        response = await self._call("DescribeAcls", pb.DescribeAclsRequest(filter=wanted), None)
        return list(map(AccessControlEntry.from_message, response.entries))

    async def create_acls(
        self, acls: Iterable[AccessControlEntry], timeout_ms: int | None = None, *, force: bool = False
    ) -> None:
        """Adds ACLs. One that exists already stays as it is.

        An error is that of the first ACL that failed. The others may have been created.

        Example:

            from klamm.client import AccessControlEntry, Admin, Operation
            from klamm.client import PatternType, Permission, ResourceType

            shop_may_write = AccessControlEntry(
                resource_type=ResourceType.TOPIC,
                pattern_type=PatternType.LITERAL,
                name="orders",
                principal="User:shop",
                host="*",
                operation=Operation.WRITE,
                permission=Permission.ALLOW,
            )
            with Admin() as admin:
                admin.create_acls([shop_may_write])
                print(admin.describe_acls())

        :param acls: an `AccessControlEntry` for each rule
        :param timeout_ms: how long the cluster may take for each 1,000 ACLs, in milliseconds. The default is
            `request_timeout_ms`.
        :param force: also add ACLs that can never match, such as one for "User: ann", as a copy of a cluster must
        :raises InvalidRequestError: an ACL is not valid, or can never match
        :raises PolicyViolationError: the cluster would have too many ACLs
        :raises SecurityDisabledError: the cluster has no authorizer
        """
        acls = list(acls)
        for entry in () if force else acls:
            if mistake := entry.mistake():
                raise error_for(ErrorCode.INVALID_REQUEST, mistake)
        for some in _batches(acls):
            command = cmd.CreateAclsCommand(entries=[entry.to_message() for entry in some])
            response = await self._call("CreateAcls", pb.CreateAclsRequest(command=command), timeout_ms)
            _raise_first(response.result.entries)

    async def delete_acls(
        self, acl_filters: Iterable[AccessControlFilter], timeout_ms: int | None = None
    ) -> list[AccessControlEntry]:
        """Removes all ACLs that any of the filters matches, and returns them.

        :param acl_filters: the filters. An `AccessControlFilter` without arguments matches every ACL.
        :param timeout_ms: how long the cluster may take, in milliseconds. The default is `request_timeout_ms`.
        :raises PolicyViolationError: the filters match too many ACLs for one request; none was removed
        :raises SecurityDisabledError: the cluster has no authorizer
        """
        command = cmd.DeleteAclsCommand(filters=[acl_filter.to_message() for acl_filter in acl_filters])
        response = await self._call("DeleteAcls", pb.DeleteAclsRequest(command=command), timeout_ms)
        _raise_first(response.result.filters)
        removed = (entry for filter_result in response.result.filters for entry in filter_result.entries)
        return list(dict.fromkeys(map(AccessControlEntry.from_message, removed)))

    # --- users -----------------------------------------------------------------------------------------------

    async def describe_user_scram_credentials(self) -> list[UserScramCredential]:
        """Returns how users can log in. Nobody can read their passwords or keys."""
        response = await self._call("DescribeUserScramCredentials", pb.DescribeUserScramCredentialsRequest(), None)
        names = {number: name for name, number in SCRAM_MECHANISMS.items()}
        return sorted(
            UserScramCredential(
                credential.user, names.get(credential.mechanism, str(credential.mechanism)), credential.iterations
            )
            for credential in response.credentials
        )

    async def set_password(
        self,
        user: str,
        password: str,
        mechanism: str | None = None,
        iterations: int = SCRAM_ITERATIONS,
        timeout_ms: int | None = None,
    ) -> None:
        """Creates a user that can log in with this password, or gives it a new one. The password itself is not sent.

        Example:

            import secrets
            from klamm.client import Admin

            password = secrets.token_urlsafe()
            with Admin() as admin:
                admin.set_password("shop", password)
                print(admin.describe_user_scram_credentials())

        :param user: the name of the user, without "User:"
        :param password: the new password
        :param mechanism: "SCRAM-SHA-256" or "SCRAM-SHA-512", to change only that one; with the other, the old password
            stays valid. The default is all that the user has, or SCRAM-SHA-512 for a new user.
        :param iterations: how often the password is hashed, from 4096 to 16384
        :param timeout_ms: how long the cluster may take for each mechanism, in milliseconds. The default is
            `request_timeout_ms`.
        :raises UnacceptableCredentialError: the name is empty, is too long or has a form such as "User:ann", or
            `iterations` is out of range
        :raises UnsupportedSaslMechanismError: the mechanism is unknown
        """
        if mistake := user_name_mistake(user):
            raise error_for(ErrorCode.UNACCEPTABLE_CREDENTIAL, f"user {user!r}: {mistake}")
        if not SCRAM_ITERATIONS <= iterations <= _ITERATIONS_MAX:
            message = f"iterations must be between {SCRAM_ITERATIONS} and {_ITERATIONS_MAX}"
            raise error_for(ErrorCode.UNACCEPTABLE_CREDENTIAL, message)
        mechanisms = await self._mechanisms_of(user) if mechanism is None else [mechanism]
        for mechanism_name in mechanisms:  # one after the other: a request may name each user once
            await self._set_password(user, password, mechanism_name, iterations, timeout_ms)

    async def _mechanisms_of(self, user: str) -> list[str]:
        """Returns the user's mechanisms, or the default for a new user. This client's own mechanism comes last: if the
        client is that user, it must stay able to log in until the others are changed.
        """
        own = self._login_mechanism if self._login_mechanism in SCRAM_MECHANISMS else _DEFAULT  # as PLAIN does
        mechanisms = [
            credential.mechanism
            for credential in await self.describe_user_scram_credentials()
            if credential.user == user
        ]
        return sorted(mechanisms, key=lambda mechanism: mechanism == own) or [_DEFAULT]

    async def _set_password(
        self, user: str, password: str, mechanism: str, iterations: int, timeout_ms: int | None
    ) -> None:
        salt = new_salt()
        credential = _credential(user, mechanism, iterations)
        salted = await in_thread(hashlib.pbkdf2_hmac, _DIGESTS[mechanism], password.encode(), salt, iterations)
        upsertion = pb.UserScramCredentialUpsertion(credential=credential, salt=salt, salted_password=salted)
        await self._alter(pb.AlterUserScramCredentialsRequest(upsertions=[upsertion]), timeout_ms)

    async def delete_password(self, user: str, mechanism: str | None = _DEFAULT, timeout_ms: int | None = None) -> None:
        """Deletes a user's password for one mechanism, or for all.

        :param user: the name of the user, without "User:"
        :param mechanism: "SCRAM-SHA-256" or "SCRAM-SHA-512", or None for all that the user has
        :param timeout_ms: how long the cluster may take for each mechanism, in milliseconds. The default is
            `request_timeout_ms`.
        :raises ResourceNotFoundError: the user has no such password
        :raises UnsupportedSaslMechanismError: the mechanism is unknown
        """
        for mechanism_name in await self._mechanisms_of(user) if mechanism is None else [mechanism]:
            request = pb.AlterUserScramCredentialsRequest(deletions=[_credential(user, mechanism_name, 0)])
            await self._alter(request, timeout_ms)

    async def replace_secret(self, timeout_ms: int | None = None) -> None:
        """Replaces the secret that signs login tokens. Older tokens are refused, and the SDK's clients log in again.

        :param timeout_ms: how long the cluster may take, in milliseconds. The default is `request_timeout_ms`.
        :raises ClusterAuthorizationFailedError: the user lacks Alter on the cluster
        """
        await self._call("ReplaceSecret", pb.ReplaceSecretRequest(), timeout_ms)

    async def export_scram_credentials(self, users: Iterable[str]) -> list[StoredCredential]:
        """Returns what the cluster stores of these users' passwords, for a backup. Keep it as safe as the passwords.

        :param users: the names of the users, without "User:"
        :raises ClusterAuthorizationFailedError: this client is not a super user
        :raises InvalidRequestError: this client is on another machine, and does not use TLS
        """
        names = {number: name for name, number in SCRAM_MECHANISMS.items()}
        credentials = []
        for some in _batches(users):
            response = await self._call("ExportScramCredentials", pb.ExportScramCredentialsRequest(users=some), None)
            credentials += [
                StoredCredential(
                    stored.user,
                    names[stored.mechanism],
                    stored.iterations,
                    stored.salt,
                    stored.stored_key,
                    stored.server_key,
                )
                for stored in response.credentials
            ]
        return credentials

    async def import_scram_credentials(
        self, credentials: Iterable[StoredCredential], timeout_ms: int | None = None
    ) -> None:
        """Restores exported credentials. They replace the current passwords of these users.

        An error is that of the first credential that failed. The others may have been restored.

        :param credentials: the result of `Admin.export_scram_credentials`
        :param timeout_ms: how long the cluster may take for each request, in milliseconds. A request has up to 1,000
            credentials of one mechanism. The default is `request_timeout_ms`.
        :raises UnacceptableCredentialError: the name, iterations, salt or keys of a credential are not valid
        :raises UnsupportedSaslMechanismError: a mechanism is unknown
        """
        by_mechanism: dict[str, list[ScramCredential]] = {}  # a request may name each user once
        for credential in credentials:
            message = ScramCredential(
                user=credential.user,
                mechanism=_credential(credential.user, credential.mechanism, 0).mechanism,
                iterations=credential.iterations,
                salt=credential.salt,
                stored_key=credential.stored_key,
                server_key=credential.server_key,
            )
            by_mechanism.setdefault(credential.mechanism, []).append(message)
        for messages in by_mechanism.values():
            for some in _batches(messages):
                command = cmd.AlterScramCredentialsCommand(upsertions=some)
                request = pb.ImportScramCredentialsRequest(command=command)
                response = await self._call("ImportScramCredentials", request, timeout_ms)
                _raise_first(response.result.users)

    # --- quotas ----------------------------------------------------------------------------------------------

    async def describe_client_quotas(self) -> list[ClientQuota]:
        """Returns all quotas for users, client ids and addresses."""
        response = await self._call("DescribeClientQuotas", pb.DescribeClientQuotasRequest(), None)
        limits_by_entity: dict[tuple[tuple[str, str | None], ...], dict[str, float | None]] = {}
        for quota in response.quotas:
            entity = tuple((part.type, part.name if part.HasField("name") else None) for part in quota.entity)
            limits_by_entity.setdefault(entity, {})[quota.key] = quota.value
        return [ClientQuota(dict(entity), limits) for entity, limits in limits_by_entity.items()]

    async def alter_client_quotas(self, quotas: Iterable[ClientQuota], timeout_ms: int | None = None) -> None:
        """Sets and removes limits, and leaves all others as they are.

        Example:

            from klamm.client import Admin, ClientQuota

            with Admin() as admin:
                quota = ClientQuota({"user": "shop"}, {"producer_byte_rate": 10_000_000})
                admin.alter_client_quotas([quota])
                print(admin.describe_client_quotas())

        :param quotas: a `ClientQuota` for each user, client id or address whose limits change
        :param timeout_ms: how long the cluster may take for each 1,000 quotas, in milliseconds. The default is
            `request_timeout_ms`.
        :raises InvalidRequestError: an entity or one of its limits is not valid; the others may have been changed
        """
        for some in _batches(quotas):
            command = cmd.AlterClientQuotasCommand(
                quotas=[
                    Quota(
                        entity=[QuotaEntityPart(type=kind, name=name) for kind, name in quota.entity.items()],
                        key=key,
                        value=limit,
                    )
                    for quota in some
                    for key, limit in quota.limits.items()
                ]
            )
            response = await self._call("AlterClientQuotas", pb.AlterClientQuotasRequest(command=command), timeout_ms)
            _raise_first(response.result.entities)

    async def _alter(self, request: pb.AlterUserScramCredentialsRequest, timeout_ms: int | None) -> None:
        response = await self._call("AlterUserScramCredentials", request, timeout_ms)
        _raise_first(response.result.users)


def _batches[Item](items: Iterable[Item]) -> Iterator[list[Item]]:
    """Splits the items into groups that each fit into one request."""
    left = iter(items)
    while some := list(islice(left, _ITEMS_PER_REQUEST)):
        yield some


def _credential(user: str, mechanism: str, iterations: int) -> pb.UserScramCredential:
    if mechanism not in SCRAM_MECHANISMS:
        message = f"{mechanism!r} must be one of {', '.join(SCRAM_MECHANISMS)}"
        raise error_for(ErrorCode.UNSUPPORTED_SASL_MECHANISM, message)
    return pb.UserScramCredential(user=user, mechanism=SCRAM_MECHANISMS[mechanism], iterations=iterations)


def _raise_first(outcomes: Iterable[Any]) -> None:
    for outcome in outcomes:
        if outcome.error_code:
            code = ErrorCode.of(outcome.error_code)
            raise error_for(code, outcome.error_message or code.message)
