"""The caller's side: finds the leader, and runs statements there or on the local replica.

`core` has the rules, without I/O. `aio` runs them on an event loop, and `sync` in the program's threads.
"""
