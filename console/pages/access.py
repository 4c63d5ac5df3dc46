"""Who may do what: access control lists (ACLs), users with passwords, and quotas."""

from __future__ import annotations

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client.admin import AsyncAdmin
from ...client.operations.quotas import matching_quotas, quota_rows
from ...proto.access_control import (
    ANYTHING,
    CLUSTER_NAME,
    SUPPORTED_OPERATIONS,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from ...proto.errors import ErrorCode, KafkaError
from ..site import ROWS_MAX, change, render, rows_of, text_of, visit_of


async def page(request: Request) -> Response:
    admin = visit_of(request).admin()
    entries, has_authorizer = [], True
    try:
        entries = await admin.describe_acls()
    except KafkaError as error:
        if error.error_code is not ErrorCode.SECURITY_DISABLED:
            raise
        has_authorizer = False
    return render(
        request,
        "access.html",
        entries=rows_of(request, sorted(entries, key=lambda each: (each.principal, each.resource_type, each.name))),
        has_authorizer=has_authorizer,
        users=await admin.describe_user_scram_credentials(),
        quotas=await _quota_rows(admin),
        rows_max=ROWS_MAX,
        resource_types=list(SUPPORTED_OPERATIONS),
        operations=[Operation.ALL, *dict.fromkeys(each for some in SUPPORTED_OPERATIONS.values() for each in some)],
    )


async def _quota_rows(admin: AsyncAdmin) -> list[tuple[str, str, str]] | None:
    """Returns the quotas, or None if the visitor may not see them. They need a different right than the ACLs."""
    try:
        return quota_rows(matching_quotas(await admin.describe_client_quotas(), {}))
    except KafkaError as error:
        if error.error_code is not ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            raise
        return None


def _entry(form: FormData) -> AccessControlEntry:
    """The ACL that a form describes. :raises ValueError, KeyError: something is missing, or not known"""
    resource_type = ResourceType[text_of(form, "resource_type")]
    return AccessControlEntry(
        resource_type=resource_type,
        pattern_type=PatternType[str(form.get("pattern", "LITERAL"))],
        name=CLUSTER_NAME if resource_type is ResourceType.CLUSTER else text_of(form, "name"),
        principal=text_of(form, "principal"),
        host=str(form.get("host", "")).strip() or ANYTHING,
        operation=Operation[text_of(form, "operation")],
        permission=Permission[text_of(form, "permission")],
    )


async def _add(request: Request, form: FormData) -> str:
    entry = _entry(form)
    if mistake := entry.mistake():
        raise ValueError(mistake)
    await visit_of(request).admin().create_acls([entry])
    return f"Added: {entry}."


async def _remove(request: Request, form: FormData) -> str:
    entry = _entry(form)
    removed = await visit_of(request).admin().delete_acls([AccessControlFilter.exactly(entry)])
    return f"Removed: {entry}." if removed else "This rule had already been removed."


async def _set_password(request: Request, form: FormData) -> str:
    text_of(form, "password")
    user, password = text_of(form, "user"), str(form["password"])  # spaces at its ends are part of it
    visit = visit_of(request)
    await visit.admin().set_password(user, password)
    return f"{user} can log in with the new password.{' Log out, and log in with it.' if user == visit.user else ''}"


async def _delete_user(request: Request, form: FormData) -> str:
    user, mechanism = text_of(form, "user"), text_of(form, "mechanism")
    await visit_of(request).admin().delete_password(user, mechanism)
    return f"{user} can no longer log in by {mechanism}."


ROUTES = [
    Route("/access", page),
    Route("/access/rules", change(_add), methods=["POST"]),
    Route("/access/rules/remove", change(_remove), methods=["POST"]),
    Route("/access/users", change(_set_password), methods=["POST"]),
    Route("/access/users/remove", change(_delete_user), methods=["POST"]),
]
