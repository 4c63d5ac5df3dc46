"""Time that a test moves: it ages what exists, and changes no clock. `commands.py` has the steps."""
