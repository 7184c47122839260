"""Small programs that run unchanged on each release, for tests/functional/test_released_programs.py.

They use only what the manual of 0.5.0 shows. They assert nothing, but note what they see with `facts`.
"""
