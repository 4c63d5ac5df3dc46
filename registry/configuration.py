"""Decides about `/config` and `/mode`. A scope is a subject, a context, or "" for the registry. Pure."""

from typing import Final

from .decision import Decision
from .errors import Code, RegistryError
from .records import Change, Item, KeyType
from .state import State
from .subjects import check_name, is_within, join, split
from .version import Json

MODES: Final = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT")


def check_writable(state: State, scope: str) -> None:
    """Checks that the mode of the scope allows changes.

    :raises RegistryError: the scope is read-only
    """
    if (mode := state.mode(scope)).startswith("READONLY"):
        raise RegistryError(Code.NOT_PERMITTED, f"{_name(scope)} is in {mode} mode. Set the mode READWRITE first.")


def get_config(state: State, scope: str, *, inherited: bool) -> Json:
    """Returns the scope's own settings, or all that apply.

    :raises RegistryError: its own settings are asked for, and it has none
    """
    if inherited or not scope:
        return state.config(scope)
    if scope not in state.configs:
        raise RegistryError(Code.NO_OWN_CONFIG, f"{_name(scope)} has no compatibility settings of its own.")
    return state.configs[scope]


def set_config(state: State, scope: str, settings: Json) -> Decision:
    """Changes the keys that are named, removes those that are None, and keeps the others."""
    check_name(scope, may_be_context=True)
    check_writable(state, scope)
    response = {"compatibility" if key == "compatibilityLevel" else key: value for key, value in settings.items()}
    old = state.configs.get(scope, {})
    new = {key: value for key, value in (old | settings).items() if value is not None}
    if old and not new:
        return Decision(response, _removal(KeyType.CONFIG, scope))
    return Decision(response, None if new == old else Change(Item(KeyType.CONFIG, scope), new))


def delete_config(state: State, scope: str) -> Decision:
    """Responds with the settings that are removed."""
    if scope and scope not in state.configs:
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"{_name(scope)} has no compatibility settings of its own.")
    check_writable(state, scope)
    response = get_config(state, scope, inherited=False)
    return Decision(response, _removal(KeyType.CONFIG, scope) if scope in state.configs else None)


def get_mode(state: State, scope: str, *, inherited: bool) -> Json:
    """Returns the scope's own mode, or the one that applies.

    :raises RegistryError: its own mode is asked for, and it has none
    """
    if inherited or not scope:
        return {"mode": state.mode(scope)}
    if scope not in state.modes:
        raise RegistryError(Code.NO_OWN_MODE, f"{_name(scope)} has no mode of its own.")
    return {"mode": state.modes[scope]}


def set_mode(state: State, scope: str, mode: str, *, force: bool) -> Decision:
    """Sets the mode of a scope. Without `force`, IMPORT needs a scope without live versions. It deletes nothing."""
    check_name(scope, may_be_context=True)
    begins_import = mode == "IMPORT" and state.mode(scope) != "IMPORT" and not force
    if begins_import and any(is_within(subject, scope) and state.versions(subject) for subject in state.subjects):
        raise RegistryError(Code.NOT_PERMITTED, f"{_name(scope)} has schemas. To import anyway, add force=true.")
    value = {"mode": mode}
    return Decision(value, None if state.modes.get(scope) == mode else Change(Item(KeyType.MODE, scope), value))


def modes_within(state: State, scope: str) -> list[str]:
    """Returns the scopes whose modes a recursive delete removes. For the registry, they are in the default context."""
    return [candidate for candidate in state.modes if scope in (candidate, join(split(candidate)[0], ""))]


def delete_mode(state: State, scope: str, within: list[str]) -> Decision:
    """Removes the mode of a scope, and those of the scopes `within` it. Responds with the scope's own old mode."""
    if scope and scope not in state.modes and not within:
        raise RegistryError(Code.SUBJECT_NOT_FOUND, f"{_name(scope)} has no mode of its own.")
    response = get_mode(state, scope, inherited=scope not in state.modes)
    removed = [name for name in dict.fromkeys((scope, *within)) if name in state.modes]
    return Decision(response, _removal(KeyType.MODE, *removed) if removed else None)


def _removal(key_type: KeyType, *scopes: str) -> Change:
    return Change(Item(KeyType.REMOVE, scopes[0]), {}, tuple(Item(key_type, scope) for scope in scopes))


def _name(scope: str) -> str:
    return f"Subject '{scope}'" if scope else "The registry"
