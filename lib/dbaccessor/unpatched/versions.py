"""The versions of a distribution's libdqlite that are tested."""

from typing import Final

# Versions on which the functional tests have passed. Debian 13's package 1.18.1 reports 1.18.0; `scripts/debian13` runs
# the tests on it. On any other version, the unit's status says that the library is untested, and
# `dbaccessor.member.proxy.fast_election` is off. To prove a version, add it here first, and then run the tests.
PROVEN: Final = frozenset({"1.18.0", "1.18.4", "1.18.7"})
