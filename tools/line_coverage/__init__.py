"""Measures which lines of the product the tests run, in all their processes: `tox -e coverage`.

coverage.py's own subprocess support needs an environment variable in each process, a writable directory and a clean
exit. Hooks and services have neither of the first two, and tests kill members, so each process sends its lines to a
socket while it runs instead.
"""
