"""Adds users to a secure cluster and gives them permissions, for tests that need more than "app" and "admin"."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from .client_settings import LOGIN_MECHANISMS, Login, client_settings
from .errors import ClusterStateError
from .polling import monotonic
from .readiness import await_metadata
from .security_files import ADMIN, APP, MECHANISMS, authority_path, read_password

if TYPE_CHECKING:
    from ...client.admin import Admin
    from ...proto.access_control import AccessControlEntry
    from .cluster_observer import ClusterObserver
    from .layout import ClusterLayout

_WAIT_SECONDS_MAX: Final = 30.0


class ClusterUsers:
    """Manages the users of a cluster. When a method returns, all running brokers know its change."""

    def __init__(self, layout: ClusterLayout, observer: Callable[[], ClusterObserver]) -> None:
        self.layout = layout
        self._observer = observer
        self._passwords: dict[str, str] = {}  # of the users that were added here
        self._admin: Admin | None = None

    def close(self) -> None:
        """Closes the connection of the super user."""
        admin, self._admin = self._admin, None
        if admin is not None:
            admin.close()

    def settings(self, client: str, user: str, mechanism: str) -> dict[str, Any]:
        """Returns the settings of a client. See `LocalCluster.client_settings`."""
        if not self.layout.is_secure:
            return client_settings(self.layout, client, None)
        if mechanism not in LOGIN_MECHANISMS:
            raise ValueError(f"mechanism {mechanism!r} must be one of {', '.join(LOGIN_MECHANISMS)}")
        login = Login(user, self._password(user), authority_path(self.layout.folder), mechanism)
        return client_settings(self.layout, client, login)

    def add(self, user: str, password: str | None) -> str:
        """Adds a user. See `LocalCluster.add_user`."""
        import secrets  # imported here, so that no start waits for it

        password = secrets.token_urlsafe() if password is None else password
        if not user or not password:
            raise ValueError("a user needs a name and a password")
        for mechanism in MECHANISMS:
            self._as_admin().set_password(user, password, mechanism)
        self._await_brokers()
        self._passwords[user] = password
        return password

    def remove(self, user: str) -> None:
        """Removes a user. See `LocalCluster.remove_user`."""
        self._check_secure()
        if user in (ADMIN, APP):
            self.add(user, read_password(self.layout.folder, user))
        else:
            self._as_admin().delete_password(user, None)
            self._await_brokers()
        self._passwords.pop(user, None)

    def allow(
        self, user: str, operations: tuple[str, ...], topic: str | None, group: str | None, transactional_id: str | None
    ) -> None:
        """Grants permissions to a user. See `LocalCluster.allow`."""
        self._check_secure()
        self._password(user)  # nobody would notice that a misspelled user got the permission
        acls = access_control_entries(user, operations, topic, group, transactional_id)
        self._as_admin().create_acls(acls)
        self._await_brokers()

    def _password(self, user: str) -> str:
        known = self._passwords.get(user)
        if known is not None:
            return known
        if user not in (ADMIN, APP):
            names = ", ".join((ADMIN, APP, *self._passwords))
            raise ValueError(f"there is no user {user!r}, only {names}; add it with add_user()")
        try:
            return read_password(self.layout.folder, user)
        except FileNotFoundError:
            raise ClusterStateError("the users are created when the cluster starts; start it first") from None

    def _check_secure(self) -> None:
        if not self.layout.is_secure:
            raise ClusterStateError("this cluster has no users and no permissions; create it with secure=True")

    def _as_admin(self) -> Admin:
        self._check_secure()
        if self._admin is None:
            from ...client.admin import Admin  # imports grpc
            from ...faults.seen_request import KIT_CLIENT_PREFIX

            self._admin = Admin(**self.settings("klamm", ADMIN, MECHANISMS[0]), client_id=KIT_CLIENT_PREFIX)
        return self._admin

    def _await_brokers(self) -> None:
        await_metadata(self._observer(), deadline=monotonic() + _WAIT_SECONDS_MAX)


def access_control_entries(
    user: str, operations: tuple[str, ...], topic: str | None, group: str | None, transactional_id: str | None
) -> list[AccessControlEntry]:
    """Returns an entry for each operation on each of the resources, or on the cluster if none is named.

    :raises ValueError: an operation is unknown, or its resource does not have it; names those that it has
    """
    from ...proto.access_control import (
        ANYTHING,
        CLUSTER_NAME,
        SUPPORTED_OPERATIONS,
        USER_PREFIX,
        AccessControlEntry,
        Operation,
        PatternType,
        Permission,
        ResourceType,
    )

    if not operations:
        raise ValueError('name at least one operation, such as "read" or "write"')
    named = {
        ResourceType.TOPIC: topic,
        ResourceType.GROUP: group,
        ResourceType.TRANSACTIONAL_ID: transactional_id,
    }
    resources = {kind: name for kind, name in named.items() if name is not None} or {ResourceType.CLUSTER: CLUSTER_NAME}
    entries = []
    for kind, name in resources.items():
        possible = {operation.name.lower(): operation for operation in (Operation.ALL, *SUPPORTED_OPERATIONS[kind])}
        is_prefix = name.endswith("*") and name != ANYTHING
        for operation in operations:
            if operation.lower() not in possible:
                what = kind.name.lower().replace("_", " ")
                raise ValueError(f"{operation!r} is no operation of a {what}; use one of {', '.join(possible)}")
            entries.append(
                AccessControlEntry(
                    resource_type=kind,
                    pattern_type=PatternType.PREFIXED if is_prefix else PatternType.LITERAL,
                    name=name[:-1] if is_prefix else name,
                    principal=f"{USER_PREFIX}{user}",
                    host=ANYTHING,
                    operation=possible[operation.lower()],
                    permission=Permission.ALLOW,
                )
            )
    return entries
