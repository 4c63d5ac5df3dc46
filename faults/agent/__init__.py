"""The part of a broker or schema registry in a test cluster that receives faults from the control server and applies
them.
"""
