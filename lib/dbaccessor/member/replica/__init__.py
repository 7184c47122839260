"""Maintains the replica: a plain SQLite file for each database, which programs on this machine query directly.

libdqlite holds its databases in memory, where no other process can read them, but its Raft log on disk contains every
page that a transaction has changed. This package writes those pages into files, without involving the node.
`dbaccessor.client.local_reads` is the side that reads them.

The `applier` is the thread that does the work. It reads committed entries with `log_tail`, and the `replica` commits
their pages through one `wal_file` for each database. The `offer_server` reports the replica's position to the programs.
"""
