"""The member's listening socket: admits callers, and copies Dqlite's bytes between the network and the node."""
