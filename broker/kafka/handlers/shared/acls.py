"""Converts between Kafka's fields of access control entries and filters, and the messages that controllers take."""

from typing import TYPE_CHECKING

from .....proto.security_pb2 import AccessControlEntry, AccessControlFilter

if TYPE_CHECKING:
    from ...typed.create_acls import RequestAclCreation
    from ...typed.delete_acls import RequestDeleteAclsFilter
    from ...typed.describe_acls import DescribeAclsRequest


def entry_message(creation: RequestAclCreation) -> AccessControlEntry:
    """Converts a part of CreateAcls. Its numbers may be any; controllers check them."""
    return AccessControlEntry(
        resource_type=creation.resource_type,
        pattern_type=creation.resource_pattern_type,
        resource_name=creation.resource_name,
        principal=creation.principal,
        host=creation.host,
        operation=creation.operation,
        permission=creation.permission_type,
    )


def filter_message(wanted: DescribeAclsRequest | RequestDeleteAclsFilter) -> AccessControlFilter:
    """Converts DescribeAcls, or a part of DeleteAcls."""
    return AccessControlFilter(
        resource_type=wanted.resource_type_filter,
        pattern_type=wanted.pattern_type_filter,
        resource_name=wanted.resource_name_filter,
        principal=wanted.principal_filter,
        host=wanted.host_filter,
        operation=wanted.operation,
        permission=wanted.permission_type,
    )
