"""Tables and messages on a terminal, for the `klamm` command and the demo."""
