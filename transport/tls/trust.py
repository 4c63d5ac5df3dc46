"""The TLS context that every client starts from, so that all accept the same certificate authorities."""

import os
import ssl


def trusting_context(
    *, ca_file: str | os.PathLike[str] | None = None, ca_pem: bytes | None = None, adds_system_cas: bool = False
) -> ssl.SSLContext:
    """Returns a context that checks the server's certificate and the name of its host.

    It trusts the given authorities, or the system's if there are none. Python's default context would not do: since
    3.13 it refuses an authority without `keyUsage`, as `openssl req -x509` makes it, which Java and gRPC accept.

    :raises OSError: the authorities cannot be loaded
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # As in Java and gRPC, each trusted certificate is an anchor, even that of an issuing authority.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if ca_file or ca_pem:
        context.load_verify_locations(cafile=ca_file or None, cadata=ca_pem.decode("ascii") if ca_pem else None)
    if adds_system_cas or not (ca_file or ca_pem):
        context.load_default_certs()
    return context
