"""The same certificates for gRPC. A server uses new ones by itself, and a client in the next channel that it opens."""

from collections.abc import Callable
from typing import Final, cast

import grpc

from ...proto.errors import KafkaConfigurationError
from .certificates import Certificates, TlsStores

_KEY_TYPES: Final = ("RSA", "secp256r1", "secp384r1")


def check_key(stores: TlsStores) -> None:
    """Checks that gRPC can use the private key.

    :raises KafkaConfigurationError: gRPC cannot use this type of key.
    """
    if stores.key_store is not None and stores.key_store.key_type not in _KEY_TYPES:
        raise KafkaConfigurationError(
            f"gRPC cannot use a key of type {stores.key_store.key_type}; use one of {', '.join(_KEY_TYPES)}"
        )


def server_credentials(certificates: Certificates, *, require_client: bool) -> grpc.ServerCredentials:
    """Returns credentials for `add_secure_port`. New connections use the newest key, and trust the newest authorities.

    :param require_client: refuse clients without a certificate of a trusted authority
    :raises KafkaConfigurationError: there is no key, or no trust for clients' certificates
    """
    given = certificates.current

    def fetch() -> grpc.ServerCertificateConfiguration | None:
        """Returns the configuration for new certificates, or None to keep the old ones.

        gRPC asks at each new connection, from its own threads.
        """
        nonlocal given
        newest = certificates.current
        if newest is given:
            return None
        given = newest
        try:
            return _configuration(newest, require_client)
        except KafkaConfigurationError as error:
            certificates.refuse(error)
            return None

    # The type stubs forget that None is allowed.
    fetcher = cast("Callable[[], grpc.ServerCertificateConfiguration]", fetch)
    return grpc.dynamic_ssl_server_credentials(_configuration(given, require_client), fetcher, require_client)


def channel_credentials(stores: TlsStores, token: str | None = None) -> grpc.ChannelCredentials:
    """Returns credentials for one channel. It checks the server's certificate and the name of its host, and adds
    `token` to each call.
    """
    key_store = stores.key_store
    trust_store = stores.trust_store
    tls = grpc.ssl_channel_credentials(
        root_certificates=None if trust_store is None else trust_store.certificates,
        private_key=None if key_store is None else key_store.private_key,
        certificate_chain=None if key_store is None else key_store.certificate_chain,
    )
    return tls if token is None else grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(token))


def _configuration(stores: TlsStores, require_client: bool) -> grpc.ServerCertificateConfiguration:
    key_store = stores.key_store
    trust_store = stores.trust_store
    check_key(stores)
    if key_store is None:
        raise KafkaConfigurationError("a server needs a private key and a certificate; set ssl.keystore.location")
    if require_client and trust_store is None:
        raise KafkaConfigurationError("to check clients' certificates, set ssl.truststore.location")
    return grpc.ssl_server_certificate_configuration(
        [(key_store.private_key, key_store.certificate_chain)],
        root_certificates=trust_store.certificates if require_client and trust_store is not None else None,
    )
