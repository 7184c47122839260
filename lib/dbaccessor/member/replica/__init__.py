"""Applies the committed log to a replica in SQLite files, which `dbaccessor.client.local_reads` queries.

The `applier` feeds the `replica` from the `log_tail` through `wal_file`.
"""
