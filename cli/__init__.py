"""The `klamm` command: it reads arguments, calls the SDK or an operation, and prints the result."""
