"""The sample alerts for Prometheus."""

from typing import Any, Final

import yaml
from harness.repository import ROOT

RULE_FILES: Final = [ROOT / "deploy" / "samples" / name for name in ("alerts.yml", "registry-alerts.yml")]
RULES: Final[list[dict[str, Any]]] = [
    rule for file in RULE_FILES for group in yaml.safe_load(file.read_text())["groups"] for rule in group["rules"]
]
