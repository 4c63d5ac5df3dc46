"""Asks the node and the registry of this container whether they are ready: exit code 0 or 1.

Docker runs it every few seconds. It imports nothing of Klamm, so that it starts quickly.
"""

import os
import sys
from http.client import HTTPConnection, HTTPException

REGISTRY_LISTENER = "SCHEMA_REGISTRY_HTTP_LISTENER"
REGISTRY_LISTENER_BESIDE_NODE = "0.0.0.0:9403"  # the ports above 9404 belong to the workers
_LISTENER = "0.0.0.0:9404"
_SECONDS = 5


def main() -> int:
    """Prints the answer, which `docker inspect` shows."""
    if os.environ.get("KLAMM_REGISTRY", "").strip().lower() not in ("1", "true", "yes"):
        return _ask(REGISTRY_LISTENER if os.environ.get(REGISTRY_LISTENER) else "KAFKA_HTTP_LISTENER", _LISTENER)
    roles = os.environ.get("KAFKA_PROCESS_ROLES") or os.environ.get("KAFKA_CFG_PROCESS_ROLES") or "broker"
    code = _ask("KAFKA_HTTP_LISTENER", _LISTENER)
    return code if code or "broker" not in roles else _ask(REGISTRY_LISTENER, REGISTRY_LISTENER_BESIDE_NODE)


def _ask(variable: str, default: str) -> int:
    listener = os.environ.get(variable) or default
    if listener.lower() == "none":
        print(f"nobody can be asked, because of {variable}=none")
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
