"""Fault runs: clients record a history, a seed chooses the faults, and a checker verifies the history afterwards.

client.py writes the history, and linearizable.py and verdict.py check it without any I/O. nemesis.py chooses the
faults, which on_loopback.py, on_in_process.py and on_localjuju.py inject.
"""
