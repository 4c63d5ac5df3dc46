"""Fault injection, request recording and time travel. Only a broker that was started with `--testing` imports this
folder.
"""
