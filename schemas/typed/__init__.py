"""Typed events with a schema registry. This runs in the user's own program, so it uses no sandbox."""
