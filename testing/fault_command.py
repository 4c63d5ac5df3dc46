"""Formats a fault as the command that adds it to a cluster started with `klamm up --testing`."""

import dataclasses
import shlex

from ..faults.fault_rule import Action, FaultRule, Selector


def as_command(rule: FaultRule) -> str:
    """Returns a line for a shell, such as `klamm fault add Produce --topic invoices --nth 2 --lose-response`."""
    return f"klamm fault add {as_arguments(rule)}"


def as_arguments(rule: FaultRule) -> str:
    """Returns what follows `klamm fault add`. Options that have their default are left out."""
    return shlex.join([*_selector_words(rule.selector), *_action_words(rule.action)])


def _selector_words(selector: Selector) -> list[str]:
    words = [selector.api] if selector.api else []
    for field in dataclasses.fields(selector):
        value = getattr(selector, field.name)
        if field.name != "api" and value != field.default:
            words += [_option(field.name), "all" if value is None else _text(value)]
    return words


def _action_words(action: Action) -> list[str]:
    words = [_option(action.kind)]
    if action.kind == "kill" and action.seconds is not None:
        words.append("--kill-after")
    words += [_text(value) for value in (action.error, action.seconds, action.record) if value is not None]
    return words + [_option(name) for name in ("after_work", "whole_response") if getattr(action, name)]


def _option(name: str) -> str:
    return "--" + name.replace("_", "-")


def _text(value: object) -> str:
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)
