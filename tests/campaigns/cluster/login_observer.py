"""Asks the nodes of a secure cluster about their state, as `ClusterObserver` asks those of a plain one.

Controllers respond to callers with the certificate of a node, and brokers to callers who have logged in.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import grpc
from klamm.deploy.machine.cluster_observer import CALL_SECONDS, ClusterObserver
from klamm.deploy.machine.layout import CONTROLLER, ClusterLayout, NodeSpec
from klamm.deploy.machine.security_files import ADMIN, read_password
from klamm.proto.access_control import AccessControlEntry, AccessControlFilter
from klamm.proto.broker_pb2 import DescribeAclsRequest, LoginRequest
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.transport.login_metadata import LoginMessage

from campaigns.cluster.certificates import Certificates

_OPTIONS: Final = (
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 500),
)


class LoginObserver(ClusterObserver):
    """Uses the campaign's certificates, and logs in as the super user."""

    def __init__(
        self, layout: ClusterLayout, is_running: Callable[[NodeSpec], bool], certificates: Certificates
    ) -> None:
        super().__init__(layout, is_running)
        self._certificates = certificates

    def access_rules(self, spec: NodeSpec) -> frozenset[AccessControlEntry] | None:
        """Returns the ACLs that this broker applies, or None if it does not respond."""
        request = DescribeAclsRequest(filter=AccessControlFilter().to_message())
        try:
            response = BrokerStub(self._channel(spec)).DescribeAcls(request, timeout=CALL_SECONDS)
        except grpc.RpcError, ValueError:  # ValueError: the channel was closed because its node went down
            return None
        return frozenset(map(AccessControlEntry.from_message, response.entries))

    def _channel(self, spec: NodeSpec) -> grpc.Channel:
        found = self._channels.get(spec.name)
        if found is None:
            found = self._channels[spec.name] = self._open(spec)
        return found

    def _open(self, spec: NodeSpec) -> grpc.Channel:
        certificates = self._certificates
        if spec.role == CONTROLLER:
            return grpc.secure_channel(spec.address, certificates.credentials_for_controllers(), options=_OPTIONS)
        channel = grpc.secure_channel(spec.address, certificates.credentials_for_brokers(), options=_OPTIONS)
        return grpc.intercept_channel(channel, _LogIn(channel, read_password(self._layout.folder, ADMIN)))


class _CallDetails(NamedTuple):
    method: str
    timeout: float | None
    metadata: Sequence[tuple[str, str]]


class _LogIn(grpc.UnaryUnaryClientInterceptor):
    """Adds a token to each call, and logs in again if the broker refuses it: its clock may have been moved."""

    def __init__(self, channel: grpc.Channel, password: str) -> None:
        self._log_in = BrokerStub(channel).Login
        self._secret = f"\0{ADMIN}\0{password}".encode()
        self._token = ""

    def intercept_unary_unary(self, continuation: Callable[..., Any], details: Any, request: Any) -> Any:
        """:raises grpc.RpcError: the broker does not respond"""
        call = self._call(continuation, details, request) if self._token else None
        if call is None or call.code() is grpc.StatusCode.UNAUTHENTICATED:
            login = LoginMessage("PLAIN", self._secret).metadata()
            self._token = self._log_in(LoginRequest(), metadata=login, timeout=CALL_SECONDS).token
            call = self._call(continuation, details, request)
        return call

    def _call(self, continuation: Callable[..., Any], details: Any, request: Any) -> Any:
        metadata = (("authorization", f"Bearer {self._token}"),)
        return continuation(_CallDetails(details.method, details.timeout, metadata), request)
