"""The failover demo."""
