"""The logic shared by both drivers: leader checks, group commit and failover. All I/O goes through a `Route`.

If COMMIT gets no response, the transaction's commit mark reveals the outcome (`marking`). An uncommitted transaction is
replayed on the next leader (`replay`, `journal`). docs/explanation/consistency.md explains why this is correct.
"""
