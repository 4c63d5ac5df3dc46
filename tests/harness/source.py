"""Importing this makes the process run Klamm's source, because tests, mutants and oracles replace parts of it.

Only the job `compiled` loads the libraries. Nodes in other processes run whatever is built.
"""

import os

from klamm.compiled import is_compiled, use_source

if os.environ.get("EXPECTED_BUILD") == "compiled":
    assert is_compiled(), "run `make compile` first"
use_source()
