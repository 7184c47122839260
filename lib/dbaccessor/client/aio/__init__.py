"""The asyncio client: transactions and linearizable reads on the leader, for controllers and external programs."""
