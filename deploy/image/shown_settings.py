"""Hides the passwords and keys in a configuration file, so that it can be shown. Pure."""

from __future__ import annotations

import re
from typing import Final

from ...cluster.settings.node_config import looks_secret

_HIDDEN: Final = "[hidden]"
_SETTING: Final = re.compile(r"^(?P<name>[^=\n]*)=(?P<value>(?:\\.|[^\\\n])*)", re.MULTILINE | re.DOTALL)
# Secrets are also recognized by words in their names, because the file is shown before misspelled names are refused.
_SECRET_NAME: Final = re.compile(
    r"passw|secret|credential|jaas|user\.info|^user_|\.(key|token|license)$", re.IGNORECASE
)


def without_secrets(text: str) -> str:
    """Replaces the values that are secret. `text` has a line `name=value` for each setting."""

    def shown(setting: re.Match[str]) -> str:
        is_secret = _SECRET_NAME.search(setting["name"]) or looks_secret(setting["value"])
        return f"{setting['name']}={_HIDDEN}" if is_secret else setting[0]

    return _SETTING.sub(shown, text)
