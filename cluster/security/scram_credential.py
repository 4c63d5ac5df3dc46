"""A stored SCRAM credential, which is enough to check a user's password but does not reveal it (RFC 5802, KIP-84).

salted password = PBKDF2(password, salt, iterations)
client key      = HMAC(salted password, "Client Key");  stored key = H(client key)
server key      = HMAC(salted password, "Server Key")
"""

import hashlib
import hmac
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, override

from ...proto import security_pb2

ITERATIONS_MIN: Final = 4096
ITERATIONS_MAX: Final = 16384
SALT_BYTES_MAX: Final = 256


class ScramMechanism(IntEnum):
    """With Kafka's numbers (KIP-554)."""

    SCRAM_SHA_256 = 1
    SCRAM_SHA_512 = 2

    @property
    def sasl_name(self) -> str:
        """The name that clients use, such as SCRAM-SHA-256."""
        return self.name.replace("_", "-")

    @property
    def digest(self) -> str:
        """As `hashlib` names it."""
        return "sha256" if self is ScramMechanism.SCRAM_SHA_256 else "sha512"

    @property
    def digest_bytes(self) -> int:
        return 32 if self is ScramMechanism.SCRAM_SHA_256 else 64


@dataclass(frozen=True, slots=True, repr=False)
class ScramCredential:
    """One user's credential for one mechanism."""

    user: str
    mechanism: ScramMechanism
    salt: bytes
    stored_key: bytes
    server_key: bytes
    iterations: int

    @override
    def __repr__(self) -> str:
        return f"ScramCredential({self.user!r}, {self.mechanism.sasl_name})"  # nothing that helps to guess a password

    @classmethod
    def of_password(
        cls, user: str, mechanism: ScramMechanism, password: str, salt: bytes, iterations: int = ITERATIONS_MIN
    ) -> ScramCredential:
        """Takes some milliseconds, by design."""
        salted = hashlib.pbkdf2_hmac(mechanism.digest, password.encode(), salt, iterations)
        return cls.of_salted_password(user, mechanism, salted, salt, iterations)

    @classmethod
    def of_salted_password(
        cls, user: str, mechanism: ScramMechanism, salted_password: bytes, salt: bytes, iterations: int
    ) -> ScramCredential:
        """Builds a credential from what clients send with AlterUserScramCredentials."""
        client_key = hmac.digest(salted_password, b"Client Key", mechanism.digest)
        return cls(
            user=user,
            mechanism=mechanism,
            salt=salt,
            stored_key=hashlib.new(mechanism.digest, client_key).digest(),
            server_key=hmac.digest(salted_password, b"Server Key", mechanism.digest),
            iterations=iterations,
        )

    @classmethod
    def from_message(cls, message: security_pb2.ScramCredential) -> ScramCredential:
        """Reads a credential from its Protobuf message.

        :raises ValueError: a mechanism that this version does not know
        """
        return cls(
            message.user,
            ScramMechanism(message.mechanism),
            message.salt,
            message.stored_key,
            message.server_key,
            message.iterations,
        )

    def to_message(self) -> security_pb2.ScramCredential:
        return security_pb2.ScramCredential(
            user=self.user,
            mechanism=self.mechanism,
            salt=self.salt,
            stored_key=self.stored_key,
            server_key=self.server_key,
            iterations=self.iterations,
        )
