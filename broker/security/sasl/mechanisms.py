"""The mechanisms by which clients can log in."""

from __future__ import annotations

from typing import Final

from ....cluster.security.scram_credential import ScramMechanism
from .config import OAUTHBEARER, PLAIN, OAuthConfig
from .credentials import Credentials
from .exchange import Exchange
from .key_set import KeySet
from .oauth_bearer import OAuthBearerExchange
from .plain import PasswordChecker, PlainExchange
from .scram import ScramExchange

_SCRAM: Final = {mechanism.sasl_name: mechanism for mechanism in ScramMechanism}


class Mechanisms:
    """Begins exchanges with the users of one cluster."""

    def __init__(self, credentials: Credentials, checker: PasswordChecker, oauth: OAuthConfig | None = None) -> None:
        oauth = oauth or OAuthConfig()
        self._credentials = credentials
        self._checker = checker
        self._rules = oauth.rules
        self._keys = None if oauth.key_set_url is None else KeySet(oauth.key_set_url, oauth.refresh_ms / 1000)

    def begin(self, name: str) -> Exchange:
        """A new exchange by one of `MECHANISMS`. OAUTHBEARER needs its settings."""
        if name == OAUTHBEARER:
            assert self._keys is not None
            return OAuthBearerExchange(self._keys, self._rules)
        if name == PLAIN:
            return PlainExchange(self._credentials, self._checker)
        return ScramExchange(self._credentials, _SCRAM[name])
