"""This broker as a member of the cluster: registration, shutdown, metadata and commands."""
