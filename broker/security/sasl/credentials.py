"""Looks up the credentials of users in the metadata, without revealing which users exist."""

import hmac
from collections.abc import Callable

from ....cluster.image import MetadataImage
from ....cluster.security.scram_credential import ITERATIONS_MIN, ScramCredential, ScramMechanism
from ....proto.scram_salt import SALT_BITS, salt_text


class Credentials:
    """The users of a cluster."""

    def __init__(self, image: Callable[[], MetadataImage]) -> None:
        self._image = image

    def find(self, user: str, mechanism: ScramMechanism) -> ScramCredential | None:
        return self._image().scram_credentials.get((user, mechanism))

    def strongest(self, user: str) -> ScramCredential | None:
        """Returns any credential by which a whole password can be checked."""
        return self.find(user, ScramMechanism.SCRAM_SHA_512) or self.find(user, ScramMechanism.SCRAM_SHA_256)

    def pretended(self, user: str, mechanism: ScramMechanism) -> ScramCredential:
        """Returns a fake credential for an unknown user.

        Its salt is the same on every broker, and no password matches.
        """
        secret = self._image().secret
        about = f"{mechanism.sasl_name}\0{user}".encode()
        number = int.from_bytes(hmac.digest(secret, b"salt\0" + about, "sha256")) >> (256 - SALT_BITS)
        keys = [hmac.digest(secret, name + about, mechanism.digest) for name in (b"stored\0", b"server\0")]
        return ScramCredential(user, mechanism, salt_text(number), keys[0], keys[1], ITERATIONS_MIN)
