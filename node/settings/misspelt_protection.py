"""Stops the start of a node for the typos that `unknown_keys.py` cannot see, such as those in a listener's name.

This looks at the file before its listeners are translated, because that removes the settings of some of them.
"""

from collections.abc import Collection
from typing import Final

from ..security.authorization import AUTHORIZER
from .config_errors import ConfigErrors
from .kafka_names import KAFKA_BROKER_SETTINGS, PROTOCOL_MAP, SECURITY_PROTOCOLS
from .nearest_name import nearest_name
from .tls_keys import CLIENT_AUTH
from .unknown_keys import is_of_security

_OF_A_LISTENER: Final = "listener.name."


def refuse_misspelt_protection(settings: dict[str, str], listeners: Collection[str], errors: ConfigErrors) -> None:
    """Replaces a key by an error if it resembles a protection that the file lacks."""
    prefixes = [f"{_OF_A_LISTENER}{listener.lower()}." for listener in listeners]
    mapped = {pair.partition(":")[0].strip().upper() for pair in settings.get(PROTOCOL_MAP, "").split(",")}
    of_other_nodes = (mapped | SECURITY_PROTOCOLS).difference(listeners)  # nodes may share a file
    for name in list(settings):
        meant = _with_meant_listener(name, listeners, of_other_nodes) or _meant_setting(name, prefixes)
        if meant is not None and not settings.get(meant):
            del settings[name]
            errors.add(f"unknown key {name!r} would leave this node open; did you mean {meant!r}?", name)


def _meant_setting(name: str, prefixes: Collection[str]) -> str | None:
    # The name of a listener may have dots, and then one may begin like another.
    prefix = max((prefix for prefix in prefixes if name.startswith(prefix)), key=len, default="")
    if not prefix and name.startswith(_OF_A_LISTENER):
        return None

    own_name = name.removeprefix(prefix)
    decisive = (CLIENT_AUTH.name,) if prefix else (CLIENT_AUTH.name, AUTHORIZER)
    if own_name in KAFKA_BROKER_SETTINGS or nearest_name(own_name, decisive) is None:  # cheaper than the full search
        return None
    meant = nearest_name(own_name, KAFKA_BROKER_SETTINGS)
    return f"{prefix}{meant}" if meant in decisive else None


def _with_meant_listener(name: str, listeners: Collection[str], of_other_nodes: Collection[str]) -> str | None:
    """Corrects the part before a listener's security setting, if that is misspelt or not in lower case."""
    first, second, *words = [*name.split("."), ""]
    if not words or nearest_name(f"{first}.{second}.", [_OF_A_LISTENER]) is None:
        return None
    own = [listener.lower() for listener in listeners]
    for count in sorted({listener.count(".") + 1 for listener in own}, reverse=True):
        written = ".".join(words[:count])
        setting = ".".join(words[count:-1])
        if is_of_security(setting) and written.upper() not in of_other_nodes:
            listener = written.lower() if written.lower() in own else nearest_name(written, own)
            if listener is not None:
                meant = f"{_OF_A_LISTENER}{listener}.{setting}"
                return None if meant == name else meant
    return None
