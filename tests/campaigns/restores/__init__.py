"""The campaign of disasters: restores and failovers, while the clients keep running."""
