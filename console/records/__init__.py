"""Prepares records for the page: decodes them by their schemas (`decoder.py`) and hides parts of them (`masks.py`)."""
