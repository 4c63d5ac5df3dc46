"""Finds the mistakes of clients in the requests that a test cluster has seen. Pure.

A false warning is worse than a missed one. A broker cannot tell which connections belong to one program, and a test
kills programs and spoils requests. So each rule asks for evidence that a correct program does not leave, and its
docstring says which correct behaviour looks similar.
"""
