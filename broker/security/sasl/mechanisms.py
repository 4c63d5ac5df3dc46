"""The mechanisms by which clients can log in."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from ....cluster.security.scram_credential import ScramCredential, ScramMechanism
from .config import OAUTHBEARER, PLAIN, OAuthConfig
from .credentials import Credentials
from .exchange import Exchange, Login
from .plain import JaasPlainExchange, PasswordChecker, PlainExchange
from .scram import ScramExchange

_SCRAM: Final = {mechanism.sasl_name: mechanism for mechanism in ScramMechanism}


class Mechanisms:
    """Begins exchanges with the users of one cluster."""

    def __init__(
        self,
        credentials: Credentials,
        checker: PasswordChecker,
        oauth: OAuthConfig | None = None,
        jaas_users: Mapping[str, str] | None = None,
    ) -> None:
        """Sets up the mechanisms. With `jaas_users`, PLAIN checks these passwords alone."""
        self._jaas_users = jaas_users
        oauth = oauth or OAuthConfig()
        self._credentials = credentials
        self._checker = checker
        self._begin_oauth = _prepare_oauth(oauth)

    def begin(self, name: str) -> Exchange:
        """Returns a new exchange by one of `MECHANISMS`. OAUTHBEARER needs its settings."""
        if name == OAUTHBEARER:
            assert self._begin_oauth is not None
            return self._begin_oauth()
        if name == PLAIN and self._jaas_users:
            return JaasPlainExchange(self._jaas_users)
        if name == PLAIN:
            return PlainExchange(self._credentials, self._checker)
        return ScramExchange(self._credentials, _SCRAM[name])

    def is_revoked(self, login: Login) -> bool:
        """Returns True if the credential that a login has used was removed or changed.

        Setting the same password again counts too, because it gets a new salt.
        """
        used = login.credential
        if isinstance(used, ScramCredential):
            return self._credentials.find(login.user, used.mechanism) != used
        return used is not None and (self._jaas_users or {}).get(login.user) != used


def _prepare_oauth(oauth: OAuthConfig) -> Callable[[], Exchange] | None:
    if oauth.key_set_url is None:
        return None
    # Imported here, when the listener starts: they bring a client for HTTP, which other brokers do not need.
    from .key_set import KeySet
    from .oauth_bearer import OAuthBearerExchange

    return partial(OAuthBearerExchange, KeySet(oauth.key_set_url, oauth.refresh_ms / 1000), oauth.rules)
