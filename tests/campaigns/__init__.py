"""Long-running tests. `runner.py` explains how a campaign works, and tests/README.md how to run one."""
