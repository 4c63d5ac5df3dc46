"""Asks the brokers who a client is and what it may do. The brokers own both decisions, so their rules are not repeated
here.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from traceback import clear_frames
from typing import Any, Final, NamedTuple

from ..client.config import admin_config
from ..client.network.cluster_client import ClusterClient
from ..client.security import MECHANISMS, OAUTHBEARER
from ..proto.access_control import ANONYMOUS, Operation, ResourceType
from ..proto.broker_pb2 import DescribeRightsRequest, DescribeRightsResponse
from ..proto.errors import (
    IllegalSaslStateError,
    InvalidRequestError,
    KafkaConfigurationError,
    NodeNotReadyError,
    SaslAuthenticationFailedError,
    UnsupportedSaslMechanismError,
)
from ..proto.identifiers import PERMISSIONS_PER_REQUEST_MAX

_ATTEMPT_MS: Final = 2_000


class Caller(NamedTuple):
    """A client of the registry, as ACLs know it."""

    principal: str
    host: str


class RequiredPermission(NamedTuple):
    """Something that an ACL can allow."""

    operation: Operation
    resource_type: ResourceType
    name: str | None  # None: at least one resource of this type


@dataclass(frozen=True, slots=True)
class Credentials:
    """A user with a password, or a bearer token, or a certificate that TLS has verified."""

    user: str = ""
    password: str = field(default="", repr=False)
    bearer: str = field(default="", repr=False)
    certificate: bytes = field(default=b"", repr=False)

    def token(self) -> str:
        """Makes this a token provider for the SDK."""
        return self.bearer


class LoginRefusedError(Exception):
    """The cluster does not accept these credentials. The message is for the client."""


class Brokers:
    """The registry's connection for these questions."""

    def __init__(self, client: Mapping[str, Any], password_mechanism: str | None = None) -> None:
        """Creates the client that asks the brokers.

        `client` has the arguments with which the registry itself connects.
        """
        self._arguments = client
        self._config = admin_config(client)
        own_mechanism = None if self._config.sasl_mechanism == OAUTHBEARER else self._config.sasl_mechanism
        self._password_mechanism = password_mechanism or own_mechanism or MECHANISMS[0]
        self._cluster = ClusterClient(self._config)
        # Neither flag is ever reset, because brokers answer differently during a rolling change.
        self.needs_login = False  # the registry itself is a user, so its clients must be users, too
        self.has_authorizer = False

    @property
    def is_secure(self) -> bool:
        """True if the cluster does not let everybody do everything."""
        return self.needs_login or self.has_authorizer

    async def close(self) -> None:
        await self._cluster.close()

    async def probe(self, *, with_permissions: bool) -> None:
        """Finds out whether the cluster is secure. With `with_permissions`, also checks that it reveals the permissions
        of other users.

        :raises KafkaError: it does not answer, or refuses
        """
        await self._cluster.refresh()  # unlike a call, this fails at once if no broker listens
        response = await _ask(self._cluster, DescribeRightsRequest())
        self.needs_login |= response.principal != ANONYMOUS
        self.has_authorizer |= response.has_authorizer
        if with_permissions and self.has_authorizer:
            await _ask(self._cluster, DescribeRightsRequest(principal=ANONYMOUS))

    async def allowed(self, caller: Caller, permissions: Sequence[RequiredPermission]) -> list[bool]:
        """Returns whether the caller has each of the permissions.

        :raises KafkaError: the brokers do not say
        """
        verdicts: list[bool] = []
        for start in range(0, len(permissions), PERMISSIONS_PER_REQUEST_MAX):
            request = DescribeRightsRequest(principal=caller.principal, host=caller.host)
            for operation, resource_type, name in permissions[start : start + PERMISSIONS_PER_REQUEST_MAX]:
                request.rights.add(operation=operation, resource_type=resource_type, resource_name=name)
            verdicts += (await _ask(self._cluster, request)).allowed
        return verdicts

    async def principal_of(self, credentials: Credentials) -> str:
        """Returns the principal that the brokers give to these credentials.

        :raises LoginRefusedError: the credentials are wrong
        :raises KafkaError: the brokers do not say
        """
        if not credentials.certificate:
            return await self._log_in(credentials)
        try:
            return (await _ask(self._cluster, DescribeRightsRequest(certificate=credentials.certificate))).principal
        except InvalidRequestError as error:
            raise LoginRefusedError(f"The certificate names no user: {error}") from None

    async def _log_in(self, credentials: Credentials) -> str:
        if not self._config.logs_in:
            raise LoginRefusedError("This cluster knows its users by certificates, and has no passwords or tokens")
        login: dict[str, Any] = {"sasl_mechanism": OAUTHBEARER, "sasl_oauth_token_provider": credentials}
        if not credentials.bearer:
            login = {
                "sasl_mechanism": self._password_mechanism,
                "sasl_plain_username": credentials.user,
                "sasl_plain_password": credentials.password,
            }
        shared = {name: value for name, value in self._arguments.items() if not name.startswith("sasl_")}
        cluster = ClusterClient(admin_config(shared | login))
        try:
            return (await _ask(cluster, DescribeRightsRequest())).principal
        except UnsupportedSaslMechanismError, IllegalSaslStateError:
            raise LoginRefusedError(f"The brokers take no logins by {login['sasl_mechanism']}") from None
        except (SaslAuthenticationFailedError, KafkaConfigurationError, ValueError) as error:
            clear_frames(error.__traceback__)  # they refer to the error, and this cycle would keep the connections
            wrong = "The token is not valid" if credentials.bearer else "The user or the password is wrong"
            raise LoginRefusedError(wrong) from None
        finally:
            await cluster.close()


async def _ask(cluster: ClusterClient, request: DescribeRightsRequest) -> DescribeRightsResponse:
    timeout_ms = 2 * cluster.channels.setup_timeout_ms  # it may have to connect and to log in
    try:
        async with asyncio.timeout(timeout_ms / 1000):  # the search for a live broker has no limit of its own
            response: DescribeRightsResponse = await cluster.call_any(
                "DescribeRights", request, timeout_ms, attempt_ms=_ATTEMPT_MS
            )
    except TimeoutError:
        raise NodeNotReadyError("no broker responds") from None
    return response
