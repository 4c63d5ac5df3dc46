"""Groups of the classic protocol: members, joins and rebalances. Pure."""
