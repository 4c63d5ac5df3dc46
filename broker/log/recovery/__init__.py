"""Opens a log after a stop or a crash: decides which of its files can be trusted, and rebuilds the others."""
