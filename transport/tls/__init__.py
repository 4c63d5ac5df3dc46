"""Certificates: read and checked once, exchanged while a process runs, and used by Python's `ssl` and by gRPC.

    from klamm.transport.tls.certificates import Certificates, TlsFiles

    files = TlsFiles(key_store=(Path("node.pem"),), trust_store=(Path("ca.pem"),))
    certificates = Certificates(files)              # raises KafkaConfigurationError with what to do
    certificates.current.key_store.names.subject    # "CN=broker-3,O=Example"

`certificates.current` is always the newest valid state of the files. What is built on it needs no restart either:

    ssl_contexts.ServerContexts(certificates)       an `ssl.SSLContext` for each connection of a server
    ssl_contexts.client_context(certificates)       one for a single connection of a client
    trust.trusting_context(ca_file=...)             what that and every other client's context starts from
    grpc_credentials.server_credentials(...)        the same for gRPC; channels are opened in ../channels.py
    names.certificate_names(der_or_pem)             who the other side is
    authority.CertificateAuthority                  makes certificates, for `klamm certs` and for tests

The package `cryptography` is imported when the first certificate is read, so that starts without TLS stay fast.
"""
