"""Asks the node of this container whether it is ready: exit code 0 or 1. Docker runs it every few seconds.

It imports nothing of Klamm, which would take longer than all the rest.
"""

import os
import sys
from http.client import HTTPConnection, HTTPException

_SECONDS = 5


def main() -> int:
    """Prints the answer, which `docker inspect` shows."""
    listener = os.environ.get("KAFKA_HTTP_LISTENER") or "0.0.0.0:9404"
    if listener.lower() == "none":
        print("nobody can be asked, because of KAFKA_HTTP_LISTENER=none")
        return 0
    connection = HTTPConnection("127.0.0.1", int(listener.rpartition(":")[2]), timeout=_SECONDS)
    try:
        connection.request("GET", "/readyz")
        response = connection.getresponse()
        print(response.read().decode().strip())
    except (OSError, HTTPException) as error:
        print(f"no answer: {error}")
        return 1
    finally:
        connection.close()
    return 0 if response.status == 200 else 1


if __name__ == "__main__":
    sys.exit(main())
