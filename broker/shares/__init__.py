"""Share groups at the leader of a partition (KIP-932): which records are delivered to whom, and what became of them."""
