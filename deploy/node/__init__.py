"""The programs that run as processes: a combined broker and controller, the launcher, `klamm node start` and `klamm
recover`.
"""
