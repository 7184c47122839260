"""Everything that knows Dqlite: the C library, its files on disk and its wire protocol.

Importing this package loads nothing. Begin to read at `native`, `node` and `node_dir`, or at `wire` and `connection`.
"""
