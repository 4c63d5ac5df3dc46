"""The routes under `/config` and `/mode`, and those that describe the registry itself."""

from .. import __version__
from . import bodies, configuration
from .access import Action
from .call import Call
from .subjects import qualify, split
from .version import Json


async def get_config(call: Call, name: str = "") -> Json:
    """Returns the settings of a subject, of a context, or of the registry."""
    scope = await _scope(call, name, Action.READ)
    return configuration.get_config(await call.store.current(), scope, inherited=call.flag("defaultToGlobal"))


async def set_config(call: Call, name: str = "") -> object:
    """Responds with the keys that were set."""
    scope = await _scope(call, name, Action.CONFIGURE)
    settings = bodies.settings(await call.body())
    if alias := settings.get("alias"):  # an alias redirects the requests of other users, with their permissions
        await call.require(Action.CONFIGURE, qualify(alias, split(scope)[0]))
    return await call.write(lambda state: configuration.set_config(state, scope, settings))


async def delete_config(call: Call, name: str = "") -> object:
    """Responds with the old settings."""
    scope = await _scope(call, name, Action.CONFIGURE)
    return await call.write(lambda state: configuration.delete_config(state, scope))


async def get_mode(call: Call, name: str = "") -> Json:
    """Returns the mode of a subject, of a context, or of the registry."""
    scope = await _scope(call, name, Action.READ)
    return configuration.get_mode(await call.store.current(), scope, inherited=call.flag("defaultToGlobal"))


async def set_mode(call: Call, name: str = "") -> object:
    """Sets the mode of a subject, of a context, or of the registry.

    IMPORT also needs the permission on the registry, because ids are shared by all subjects of a context.
    """
    scope = await _scope(call, name, Action.CONFIGURE)
    mode = bodies.mode(await call.body())
    force = call.flag("force")
    if mode == "IMPORT":
        await call.require(Action.CONFIGURE, "")
    return await call.write(lambda state: configuration.set_mode(state, scope, mode, force=force))


async def delete_mode(call: Call, name: str = "") -> object:
    """Responds with the old mode."""
    scope = await _scope(call, name, Action.CONFIGURE)
    within = configuration.modes_within(await call.store.current(), scope) if call.flag("recursive") else []
    await call.require(Action.CONFIGURE, *within)
    return await call.write(lambda state: configuration.delete_mode(state, scope, within))


async def get_root(call: Call) -> Json:
    """Returns an empty object. Clients ask for it to see whether the registry is there."""
    return {}


async def get_cluster_id(call: Call) -> Json:
    """Returns the id of the cluster that holds the topic."""
    clusters = {"kafka-cluster": call.store.cluster_id, "schema-registry-cluster": "schema-registry"}
    return {"scope": {"path": [], "clusters": clusters}}


async def get_server_version(call: Call) -> Json:
    """Returns Klamm's version. An installed package does not know its commit."""
    return {"version": __version__, "commitId": "unknown"}


async def list_associations(call: Call, *resource: str) -> list[Json]:
    """Returns an empty list. It needs no permission, because confluent-kafka asks before its first record and stops if
    refused.
    """
    return []


async def _scope(call: Call, name: str, action: Action) -> str:
    scope = call.qualified(name)
    await call.require(action, scope)
    return scope
