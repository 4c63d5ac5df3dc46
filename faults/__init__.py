"""Fault injection in test clusters: the rules, the requests seen, and the messages between servers and the kit."""
