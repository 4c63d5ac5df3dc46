"""Damage to files and clocks: how (`injector.py`), when (`scripts.py`), and what must survive (`copies.py`)."""
