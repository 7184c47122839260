"""Code shared by both ends of a connection to a member: name resolution, TLS and the handshake."""
