"""Follows a cluster: its state at one moment (`view.py`), and what happened between two of them (`events.py`)."""
