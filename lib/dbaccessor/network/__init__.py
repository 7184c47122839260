"""What both ends of a connection to a member need: name resolution, TLS, and the handshake."""
