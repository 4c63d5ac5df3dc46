"""`klamm produce`. Lines pass through `lines.py`, `formats.py`, `encoding.py` and `sending.py`, in this order."""
