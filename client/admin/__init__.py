"""The admin client: topics and brokers, groups, transactions, and users with their rights."""

from .cluster import Admin, AsyncAdmin

__all__ = ["Admin", "AsyncAdmin"]
