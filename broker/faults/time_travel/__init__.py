"""Time travel for tests: it makes existing data older, and changes no clock. `commands.py` has the steps."""
