"""Operations on a cluster that take several requests, or judge what requests return.

The `klamm` command and the console call them. They take values and return values, report progress to a callback, and
never print or exit. Most need `Admin` only as a type, so importing them does not import grpc.
"""
