"""How gRPC calls travel between clients and nodes: channels, TLS, and the identities of nodes."""
