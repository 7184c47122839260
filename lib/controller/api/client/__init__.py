"""The API client: logging in, and the store that persists between commands."""
