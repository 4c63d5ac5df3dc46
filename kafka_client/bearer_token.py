"""Gets a token for OAUTHBEARER as Kafka's Java client does: from a file, or with client credentials (KIP-768)."""

import base64
import json
from collections.abc import Mapping
from typing import Final
from urllib.error import HTTPError
from urllib.parse import urlencode, urlsplit
from urllib.request import Request, url2pathname, urlopen

from ..base.text_files import read_text
from ..proto.errors import KafkaConfigurationError
from ..schemas.registry_client import is_private
from ..transport.tls.trust import trusting_context

_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_CREDENTIALS: Final = "sasl.oauthbearer.client.credentials.client"
_TIMEOUT_S: Final = 20
_RESPONSE_BYTES_MAX: Final = 1 << 20


def bearer_token(properties: Mapping[str, str], options: Mapping[str, str], ca_pem: bytes | None = None) -> str:
    """Returns a token from the file or the provider that the properties name.

    `options` are those of the JAAS module. The properties of Kafka 4.1 take precedence over them (KIP-1139).
    `ca_pem` has authorities that may sign the provider's certificate, besides those of the system.

    :raises KafkaConfigurationError: a setting is missing, or the provider refuses the credentials
    :raises OSError: the file or the provider cannot be reached
    """
    url = properties.get(_URL, "")
    if url.startswith("file:"):
        return read_text(url2pathname(urlsplit(url).path), KafkaConfigurationError).strip()
    client = properties.get(f"{_CREDENTIALS}.id") or options.get("clientId")
    secret = properties.get(f"{_CREDENTIALS}.secret") or options.get("clientSecret")
    if not (url.startswith("http") and is_private(url) and client and secret):
        raise KafkaConfigurationError(
            f"OAUTHBEARER needs {_URL}: file:PATH with a token, or an https URL, with clientId and clientSecret in "
            "sasl.jaas.config"
        )
    scope = properties.get("sasl.oauthbearer.scope") or options.get("scope")
    request = Request(
        url, urlencode({"grant_type": "client_credentials", **({"scope": scope} if scope else {})}).encode()
    )
    request.add_unredirected_header(
        "Authorization", f"Basic {base64.b64encode(f'{client}:{secret}'.encode()).decode()}"
    )
    request.add_header("User-Agent", "klamm")  # Cloudflare refuses that of urllib
    context = trusting_context(ca_pem=ca_pem, adds_system_cas=True)
    try:
        with urlopen(request, timeout=_TIMEOUT_S, context=context) as response:
            return str(json.loads(response.read(_RESPONSE_BYTES_MAX))["access_token"])
    except (HTTPError, ValueError, LookupError, TypeError) as error:
        if isinstance(error, HTTPError):
            error.close()  # it holds the connection
            if error.code >= 500:
                raise
        raise KafkaConfigurationError(f"{url} gives no token for the client {client!r}: {error}") from None
