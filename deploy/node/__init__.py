"""The programs that need the code of both servers: a combined node, the launcher, recovery and restore."""
