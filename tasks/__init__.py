"""Klamm as the job queue of task frameworks. Each module needs its framework, which the extra of its name installs."""
