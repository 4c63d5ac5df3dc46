"""Issues tokens as an identity provider does, and publishes the key that signs them."""

import base64
import json
import time
from typing import Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

ISSUER, AUDIENCE = "https://login.example.org", "kafka"
_CURVES = {"ES256": ec.SECP256R1(), "ES384": ec.SECP384R1(), "ES512": ec.SECP521R1()}
_HASHES = {"256": hashes.SHA256(), "384": hashes.SHA384(), "512": hashes.SHA512()}


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _number(value: int) -> str:
    return encoded(value.to_bytes((value.bit_length() + 7) // 8, "big"))


class IdentityProvider:
    """Has one key: `algorithm` is RS, PS or ES, followed by 256, 384 or 512."""

    def __init__(self, algorithm: str = "RS256", key_id: str = "key-1") -> None:
        self.algorithm = algorithm
        self.key_id = key_id
        self._key: Any = (
            ec.generate_private_key(_CURVES[algorithm])
            if algorithm in _CURVES
            else rsa.generate_private_key(public_exponent=65537, key_size=2048)
        )

    @property
    def key_set(self) -> bytes:
        """The document (JWKS) that brokers read."""
        numbers = self._key.public_key().public_numbers()
        key = {"kid": self.key_id, "use": "sig"}
        if self.algorithm in _CURVES:
            key |= {"kty": "EC", "crv": f"P-{self._key.key_size}", "x": _number(numbers.x), "y": _number(numbers.y)}
        else:
            key |= {"kty": "RSA", "n": _number(numbers.n), "e": _number(numbers.e)}
        return json.dumps({"keys": [key]}).encode()

    def token(self, user: str = "ann", header: dict[str, Any] | None = None, **claims: Any) -> str:
        """A token that is valid for an hour, unless the claims say otherwise. A claim that is None is left out."""
        now = int(time.time())
        body = {"sub": user, "iss": ISSUER, "aud": [AUDIENCE], "iat": now, "exp": now + 3600, **claims}
        head = {"alg": self.algorithm, "kid": self.key_id, **(header or {})}
        parts = [{name: value for name, value in each.items() if value is not None} for each in (head, body)]
        signed = ".".join(encoded(json.dumps(part).encode()) for part in parts)
        return f"{signed}.{encoded(self._signature(signed.encode()))}"

    def _signature(self, data: bytes) -> bytes:
        digest = _HASHES[self.algorithm[2:]]
        if isinstance(self._key, ec.EllipticCurvePrivateKey):
            halves = decode_dss_signature(self._key.sign(data, ec.ECDSA(digest)))
            return b"".join(half.to_bytes((self._key.key_size + 7) // 8, "big") for half in halves)
        filling: Any = padding.PKCS1v15()
        if self.algorithm.startswith("PS"):
            filling = padding.PSS(padding.MGF1(digest), digest.digest_size)
        signature: bytes = self._key.sign(data, filling, digest)
        return signature


def unreachable(url: str) -> bytes:
    """Reads the keys of a provider that is down."""
    raise ConnectionRefusedError(url)
