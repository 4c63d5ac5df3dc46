"""Connections with TLS and SCRAM, for the clients of wire.py."""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
import socket
import ssl
from functools import cache
from typing import Final

from benchmarks import wire
from benchmarks.loads import ClientError
from benchmarks.programs.confluent_client import connection as client_settings

_MECHANISM: Final = "SCRAM-SHA-512"
_DIGEST: Final = "sha512"


class Login:
    """Opens connections for one user.

    Unlike the SDK, it derives the key from the password only once. Otherwise the clients would need more processor time
    than the broker that is measured.
    """

    def __init__(self, servers: str) -> None:
        """Takes the user, the password and the authority from the settings that follow the addresses in `servers`."""
        settings = client_settings(servers)
        self._user = str(settings["sasl.username"])
        self._password = str(settings["sasl.password"])
        self._context = ssl.create_default_context(cafile=str(settings["ssl.ca.location"]))

    def connect(self, address: wire.Address) -> socket.socket:
        """Returns a connection that has logged in. :raises ClientError: the broker has refused the login."""
        connection = self._context.wrap_socket(wire.connect(address), server_hostname=address[0])
        try:
            self._log_in(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def _log_in(self, connection: socket.socket) -> None:
        connection.sendall(wire.frame("api_versions", 0))
        wire.read_frame(connection)
        wire.call(connection, "sasl_handshake", 1, mechanism=_MECHANISM)
        first = f"n={self._user},r={secrets.token_hex(12)}"
        challenge = _authenticate(connection, f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        key = _client_key(self._password, fields["s"], int(fields["i"]))
        last = f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.new(_DIGEST, key).digest(), f"{first},{challenge},{last}".encode(), _DIGEST)
        proof = bytes(ours ^ theirs for ours, theirs in zip(key, signature, strict=True))
        _authenticate(connection, f"{last},p={base64.b64encode(proof).decode()}")


def _authenticate(connection: socket.socket, message: str) -> str:
    response = wire.call(connection, "sasl_authenticate", 0, auth_bytes=message.encode())
    if response.error_code:
        raise ClientError(f"the login was refused: {response.error_message}")
    return bytes(response.auth_bytes).decode()


@cache
def _client_key(password: str, salt: str, iterations: int) -> bytes:
    salted = hashlib.pbkdf2_hmac(_DIGEST, password.encode(), base64.b64decode(salt), iterations)
    return hmac.digest(salted, b"Client Key", _DIGEST)
