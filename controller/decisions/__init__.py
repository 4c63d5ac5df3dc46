"""The decisions of the active controller: commands in, metadata records out. Pure."""
