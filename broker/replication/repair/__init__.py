"""Fetches damaged ranges from other replicas, and serves theirs (rule 39)."""
