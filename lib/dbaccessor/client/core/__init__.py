"""The rules that both drivers share: leader checks, group commit, and failover. No I/O: a `Route` does that.

If COMMIT gets no answer, the transaction's mark tells the outcome (`marking`). A transaction that is not committed is
replayed on the next leader (`replay`, `journal`). docs/explanation/consistency.md has the argument.
"""
