"""The routes under `/schemas` and `/contexts`. A schema can be read with the permission on one of its subjects."""

from collections.abc import AsyncIterator
from operator import attrgetter

from ..schemas.schema import SchemaType
from .access import Action
from .call import Call
from .errors import Code, RegistryError
from .lookups import with_id
from .subjects import DEFAULT_CONTEXT, context_named, has_prefix, join, split
from .version import Json, Version


async def get_by_id(call: Call, number: str) -> Json:
    """Returns a schema by its id. Every consumer sends this request, so a known id is served from memory."""
    version = await call.formatted(await _known(call, number))
    response = version.to_json()
    del response["id"]
    if call.flag("includeSubjects"):  # Karapace's parameter
        holders = sorted(await _with_id(call, number), key=attrgetter("timestamp_ms"))
        response["subjects"] = list(dict.fromkeys(holder.subject for holder in holders if not holder.deleted))
    if call.flag("fetchMaxId"):
        response["maxId"] = (await call.store.current()).highest_ids[version.context]
    return response


async def get_text(call: Call, number: str) -> str:
    """Returns only the text of the schema with this id."""
    return (await call.formatted(await _known(call, number))).content.text


async def list_subjects(call: Call, number: str) -> list[str]:
    """Returns the subjects that have an id."""
    return call.page(list(dict.fromkeys(subject for subject, _ in await _places(call, number))))


async def list_versions(call: Call, number: str) -> list[Json]:
    """Returns the versions that have an id."""
    return call.page([{"subject": subject, "version": version} for subject, version in await _places(call, number)])


async def get_by_guid(call: Call, guid: str) -> Json:
    """Returns the schema with this GUID, like `get_by_id`."""
    holders = await call.readable((await call.store.recent()).with_guid(guid.lower())) or await _with_guid(call, guid)
    version = await call.formatted(_first_holder(holders))
    return {"guid": version.guid} | version.content.to_json() | {"ts": version.timestamp_ms, "deleted": version.deleted}


async def list_ids(call: Call, guid: str) -> list[Json]:
    """Returns the ids that a GUID has in all contexts."""
    ids = sorted({(version.context, version.id) for version in await _with_guid(call, guid)})
    return [{"context": context, "id": schema_id} for context, schema_id in ids]


async def list_schemas(call: Call) -> AsyncIterator[Json]:
    """Returns the versions of many subjects, with their schemas."""
    call.refuse("aliases", "ruleType", "resourceType", "associationType", "lifecycle", "findTags")
    state = await call.store.current()
    prefix = call.prefix()
    only_deleted = call.flag("deletedOnly")
    deleted = call.flag("deleted") or only_deleted
    first = -1 if call.flag("latestOnly") else 0
    subjects = sorted(subject for subject in state.subjects if has_prefix(subject, prefix))
    versions = [version for subject in subjects for version in state.versions(subject, deleted=deleted)[first:]]
    shown = await call.readable(version for version in versions if version.deleted or not only_deleted)
    page = call.page(shown)
    for version in page if call.query.get("format") else ():
        await call.formatted(version)  # once the response has begun, it cannot become an error
    return ((await call.formatted(version)).to_json() for version in page)


async def list_types(call: Call) -> list[str]:
    """Returns the supported schema formats."""
    return sorted(SchemaType)


async def list_contexts(call: Call) -> list[str]:
    """Returns the default context, and those in which the caller may read a subject."""
    state = await call.store.current()
    shown = await call.readable(next(iter(versions.values())) for versions in state.subjects.values())
    contexts = sorted({DEFAULT_CONTEXT, *(version.context for version in shown)})
    return call.page([context for context in contexts if context.startswith(call.query.get("contextPrefix", ""))])


async def delete_context(call: Call, name: str) -> None:
    """Changes nothing: an empty context is not listed anyway, and its ids must not be given again."""
    await call.require(Action.CONFIGURE, "")
    context = context_named(name)
    state = await call.store.current()
    if any(split(subject)[0] == context for subject in state.subjects):
        raise RegistryError(
            Code.CONTEXT_NOT_EMPTY, f"The context '{context}' has subjects. Delete them permanently first."
        )


async def _known(call: Call, number: str) -> Version:
    state = await call.store.recent()
    hint = _hint(call)
    holders, is_certain = with_id(state, _id(number), hint)
    if holders and not is_certain and not call.store.is_reachable:
        # Without a cluster, the default context answers for another subject only where no other context is in use.
        is_certain = holders[0].context != DEFAULT_CONTEXT or len(state.contexts()) == 1
    if is_certain and (shown := await call.readable(holders)):
        return _best(shown, hint)
    return _best(await _with_id(call, number), hint)


def _best(versions: list[Version], hint: str) -> Version:
    """Picks one of the versions that have a schema: that of the hinted subject, or else a live one."""
    if len(versions) == 1:
        return versions[0]
    hinted = join(versions[0].context, split(hint)[1])
    return min(versions, key=lambda version: (version.subject != hinted, version.deleted))


def _first_holder(versions: list[Version]) -> Version:
    """Returns the version that owns a GUID. If two schemas have the same hash, the older one keeps it, even if it is
    soft-deleted.
    """
    context = min(versions, key=attrgetter("timestamp_ms")).context
    return min(versions, key=lambda version: (version.context != context, version.id, version.deleted))


async def _with_id(call: Call, number: str) -> list[Version]:
    holders, _ = with_id(await call.store.current(), _id(number), _hint(call))
    return await _shown(call, holders, number)


async def _with_guid(call: Call, guid: str) -> list[Version]:
    return await _shown(call, (await call.store.current()).with_guid(guid.lower()), guid)


async def _shown(call: Call, holders: list[Version], name: str) -> list[Version]:
    if not holders:
        raise RegistryError(
            Code.SCHEMA_NOT_FOUND, f"Schema {name} was not found. Check that this is the right registry and context."
        )
    if shown := await call.readable(holders):
        return shown
    raise call.denied(Action.READ, name, f"You may not read any subject that has the schema {name}.", kind="id")


async def _places(call: Call, number: str) -> list[tuple[str, int]]:
    holders = await _with_id(call, number)
    return sorted((holder.subject, holder.version) for holder in holders if call.flag("deleted") or not holder.deleted)


def _hint(call: Call) -> str:
    return call.qualified(call.query.get("subject", ""))


def _id(text: str) -> int:
    digits = text.removeprefix("-")
    if digits.isascii() and digits.isdigit() and len(digits) <= 10:
        return int(text)
    raise RegistryError(Code.NO_SUCH_ROUTE, "The id of a schema is a whole number.")
