"""How bytes travel between clients and nodes: channels, HTTP connections, TLS and the identities of nodes."""
