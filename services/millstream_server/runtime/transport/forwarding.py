"""The mark of a call that one server forwards to another for a client.

All forwarded calls travel on one connection. Each names its client, so that the second server
divides its time among the clients, and a light client does not wait behind the busy ones.
"""

#: The metadata key with the client's address in a forwarded call.
CLIENT = "millstream-client"
