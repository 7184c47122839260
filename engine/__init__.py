"""Builds the engine: libdqlite with our patches, SQLite, libuv and LZ4, as one shared library.

This code runs before anything is installed, so only `hatch_build` imports more than the standard library.
"""
