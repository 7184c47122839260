"""The interface to Dqlite: the C library, its files on disk and its wire protocol.

Importing this package loads nothing. Start reading at `native`, `node` and `node_dir`, or at `wire` and `connection`.
"""
