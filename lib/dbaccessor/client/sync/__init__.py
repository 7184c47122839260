"""The client for programs without an event loop: statements go to the leader over blocking sockets."""
