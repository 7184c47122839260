"""The tested versions of a distribution's libdqlite."""

from typing import Final

# Versions on which the functional tests have passed. Debian 13's package 1.18.1 reports 1.18.0; `scripts/debian13` runs
# the tests on it. On any other version, the unit's status reports that the library is untested, and
# `dbaccessor.member.proxy.fast_election` is off. To qualify a version, add it here first, and then run the tests.
PROVEN: Final = frozenset({"1.18.0", "1.18.4", "1.18.7"})
