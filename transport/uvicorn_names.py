"""The undocumented parts of uvicorn that Klamm uses. Other modules import them from here.

uvicorn has no public way to count, limit or close single connections. So the console and the registry extend its
protocol class, and use its attributes `app`, `client` and `transport` and its method `shutdown`. The registry accepts
its own connections, and finds them in the `connections` and `tasks` of a `ServerState`.
tests/packaging/test_private_names.py fails if one of these names is gone.
"""

from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

__all__ = ["H11Protocol", "ServerState"]
