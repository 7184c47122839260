"""Carries a transaction across a change of leader, so that it is committed at most once. No I/O: a `Route` does that.

If COMMIT gets no answer, the transaction's mark tells the outcome (`marking`). A transaction that is not committed is
replayed on the next leader (`replay`, `journal`). docs/explanation/consistency.md has the argument.
"""
