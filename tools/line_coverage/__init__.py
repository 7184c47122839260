"""Measures which lines of the product the tests run, in all their processes: `tox -e coverage`.

coverage.py's own way needs a variable in each environment, a writable folder and an orderly exit. Hooks and services
have neither of the first two, and tests kill members. So each process sends its lines to a socket while it runs.
"""
