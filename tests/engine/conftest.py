"""Tests of the engine's C code: `tox -e sanitizer` and `tox -e libdqlite` (docs/contribute/fault-tests.md)."""

from plugins.member_processes import no_member_outlives_its_module as no_member_outlives_its_module
from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test
