"""Hides the passwords and keys in a configuration file, so that it can be shown. Pure."""

import re
from typing import Final

from ...node.settings.secret_settings import is_secret

_HIDDEN: Final = "[hidden]"
_SETTING: Final = re.compile(r"^(?P<name>[^=\n]*)=(?P<value>(?:\\.|[^\\\n])*)", re.MULTILINE | re.DOTALL)


def without_secrets(text: str) -> str:
    """Replaces the values that are secret. `text` has a line `name=value` for each setting."""

    def shown(setting: re.Match[str]) -> str:
        return f"{setting['name']}={_HIDDEN}" if is_secret(setting["name"], setting["value"]) else setting[0]

    return _SETTING.sub(shown, text)
