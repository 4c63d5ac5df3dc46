"""Valid login messages, which the attacks on the login then mutate.

The broker's nonce is fixed here, so that the client's last message can be computed in advance. Deriving a key from a
password, which is slow by design, takes one step instead of thousands.
"""

import base64
import hashlib
import hmac
import json
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache
from typing import Any, Final
from unittest.mock import patch

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from klamm.broker.security.sasl import key_set
from klamm.broker.security.sasl.scram import ScramExchange
from klamm.cluster.security.scram_credential import ITERATIONS_MIN, ScramCredential, ScramMechanism

USER: Final = "ann"
PASSWORD: Final = "secret"
SALT: Final = b"salt"
_NONCE: Final = "server"


def credential(
    user: str, mechanism: ScramMechanism, password: str, salt: bytes, iterations: int = ITERATIONS_MIN
) -> ScramCredential:
    """Replaces `ScramCredential.of_password`."""
    return ScramCredential.of_salted_password(user, mechanism, _salted(mechanism, password, salt), salt, iterations)


def _salted(mechanism: ScramMechanism, password: str, salt: bytes) -> bytes:
    return hmac.digest(salt, password.encode(), mechanism.digest)


@contextmanager
def predictable_logins() -> Iterator[None]:
    """Inside this context, brokers take the messages that this module makes."""
    with ExitStack() as patches:
        patches.enter_context(patch.object(ScramCredential, "of_password", credential))
        patches.enter_context(patch.object(ScramExchange.__init__, "__defaults__", (lambda: _NONCE,)))
        patches.enter_context(patch.object(key_set, "read_url", lambda *_: _issuer()[0]))
        yield


@cache
def tokens(mechanism: str) -> Sequence[bytes]:
    """What a client sends that logs in by this mechanism."""
    if mechanism == "PLAIN":
        return (f"\0{USER}\0{PASSWORD}".encode(),)
    if mechanism == "OAUTHBEARER":
        return (b"n,,\x01auth=Bearer " + _issuer()[1] + b"\x01\x01",)
    return _scram({each.sasl_name: each for each in ScramMechanism}[mechanism])


def _scram(mechanism: ScramMechanism) -> Sequence[bytes]:
    first = scram_first(USER)
    challenge = f"r=client{_NONCE},s={base64.b64encode(SALT).decode()},i={ITERATIONS_MIN}"
    return first, scram_last(mechanism, USER, challenge.encode(), _salted(mechanism, PASSWORD, SALT))


def salted_password(mechanism: ScramMechanism, password: str, challenge: bytes) -> bytes:
    """As the real protocol derives it, with the salt and the number of steps in the broker's `challenge`."""
    _, salt, iterations = challenge.split(b",")
    return _derived(mechanism.digest, password, salt[2:], int(iterations[2:]))


@cache
def _derived(digest: str, password: str, salt: bytes, iterations: int) -> bytes:
    return hashlib.pbkdf2_hmac(digest, password.encode(), base64.b64decode(salt), iterations)


def scram_first(user: str) -> bytes:
    """The client's first message."""
    return f"n,,n={user},r=client".encode()


def scram_last(mechanism: ScramMechanism, user: str, challenge: bytes, salted_password: bytes) -> bytes:
    """The client's response to the broker's `challenge`."""
    nonce = challenge.split(b",")[0]
    without = b"c=biws," + nonce
    key = hmac.digest(salted_password, b"Client Key", mechanism.digest)
    stored = hashlib.new(mechanism.digest, key).digest()
    signature = hmac.digest(stored, b",".join((scram_first(user)[3:], challenge, without)), mechanism.digest)
    proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))
    return without + b",p=" + base64.b64encode(proof)


@cache
def _issuer() -> tuple[bytes, bytes]:
    """The public keys of an identity provider, and a token that it has signed."""
    key = ec.derive_private_key(12345, ec.SECP256R1())
    numbers = key.public_key().public_numbers()
    public = {"kty": "EC", "crv": "P-256", "kid": "k", "x": _number(numbers.x), "y": _number(numbers.y)}
    signed = b".".join(
        _text(json.dumps(part).encode())
        for part in ({"alg": "ES256", "kid": "k"}, {"sub": USER, "iat": 1_600_000_000, "exp": 2**40})
    )
    halves = decode_dss_signature(key.sign(signed, ec.ECDSA(hashes.SHA256())))
    signature = _text(b"".join(half.to_bytes(32, "big") for half in halves))
    return json.dumps({"keys": [public]}).encode(), signed + b"." + signature


def _number(value: Any) -> str:
    return _text(value.to_bytes(32, "big")).decode()


def _text(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")
