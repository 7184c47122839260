"""The API server of one controller: listeners, logins, sessions, and the requests that it serves."""
