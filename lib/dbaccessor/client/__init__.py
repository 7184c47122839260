"""The client: finds the leader, and runs statements there or on the local replica.

`core` contains the logic and does no I/O. `aio` drives it on an event loop, and `sync` in the program's own threads.
"""
