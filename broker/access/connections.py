"""An open connection of a client, as operators see it. Both kinds of listeners describe theirs this way."""

from typing import NamedTuple


class OpenConnection(NamedTuple):
    """Texts are empty while the client has not sent them."""

    host: str
    port: int
    listener: str
    client_id: str
    software: str  # the name and version of its library
    user: str  # "User:ann"; empty before the login
    age_ms: int
    idle_ms: int | None  # None: it has a gRPC stream open, whose requests are not timed
