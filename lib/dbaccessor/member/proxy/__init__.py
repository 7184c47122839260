"""The member's listening socket. It admits callers, and relays Dqlite traffic between the network and the node."""
