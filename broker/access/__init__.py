"""Wraps the components of a broker with the authorization checks for one client.

Each class here has the methods of the component that it wraps, and asks the authorizer before it passes a call on. Both
listeners use them, so a client has the same permissions over Kafka's protocol and over gRPC.
"""
