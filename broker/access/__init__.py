"""What one client may do with the parts of a broker.

Each class here has the methods of the part that it stands for, and asks the authorizer before it passes a call on. Both
listeners use them, so a client has the same rights over Kafka's protocol and over gRPC.
"""
