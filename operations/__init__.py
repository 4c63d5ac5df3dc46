"""The work of operators, which the command and the console share.

An operation takes several requests, or judges what they return. It takes and returns values, reports progress to a
callback, and never prints or exits. Most need `Admin` only as a type, so importing them does not import grpc.
"""
