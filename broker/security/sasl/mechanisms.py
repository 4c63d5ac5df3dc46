"""The mechanisms by which clients can log in."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from ....cluster.security.scram_credential import ScramCredential, ScramMechanism
from .config import OAUTHBEARER, PLAIN, OAuthConfig
from .credentials import Credentials
from .exchange import Exchange, Login
from .plain import JaasPlainExchange, PasswordChecker, PlainExchange
from .scram import ScramExchange

if TYPE_CHECKING:
    from .key_set import KeySet

_SCRAM: Final = {mechanism.sasl_name: mechanism for mechanism in ScramMechanism}


class Mechanisms:
    """Begins exchanges with the users of one cluster."""

    def __init__(
        self,
        credentials: Credentials,
        checker: PasswordChecker,
        oauth: OAuthConfig | None = None,
        jaas_users: Mapping[str, str] | None = None,
        trusted_pem: Callable[[], bytes | None] = lambda: None,
    ) -> None:
        """Sets up the mechanisms.

        :param jaas_users: if there are any, PLAIN checks these passwords alone
        :param trusted_pem: returns the listener's trust store, which also counts for the token issuer's certificate
        """
        self._jaas_users = jaas_users
        oauth = oauth or OAuthConfig()
        self._credentials = credentials
        self._checker = checker
        self.key_set: KeySet | None = None
        self._begin_oauth: Callable[[], Exchange] | None = None
        if oauth.key_set_url is not None:
            # Imported here, when the listener starts: they bring a client for HTTP, which other brokers do not need.
            from . import key_set, oauth_bearer

            self.key_set = key_set.KeySet(
                oauth.key_set_url, oauth.refresh_ms / 1000, lambda url: key_set.read_url(url, trusted_pem())
            )
            self._begin_oauth = partial(oauth_bearer.OAuthBearerExchange, self.key_set, oauth.rules)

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
