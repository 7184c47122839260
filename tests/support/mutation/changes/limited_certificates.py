"""Deliberate bugs in the limits of a client certificate."""

from mutation.change import Change

_MEMBERS = "tests/functional/dbaccessor/member/test_limited_certificates.py::"

CHANGES = (
    Change(
        "a member ignores the limits in a certificate",
        "dbaccessor.network.tls.client_limits:parse",
        "lambda uris: None",
        _MEMBERS + "test_no_other_database_can_be_read",
    ),
    Change(
        "a read-only certificate may write",
        "dbaccessor.member.proxy.confinement:_AND_FORBID_WRITES",
        "''",
        _MEMBERS + "test_no_write_changes_or_locks_the_database",
    ),
    Change(
        "a read-only certificate's write waits for the lock, where a shared commit can run it",
        "engine/src/read_only.c",
        old="leader->read_only = true",
        instead="leader->read_only = false",
        test=_MEMBERS + "test_a_write_never_joins_the_queue_for_the_write_lock",
    ),
    Change(
        "renewing a limited certificate without its options gives a full one",
        "dbaccessor.authority:_check_same_limits",
        "lambda folder, limits: None",
        "tests/unit/dbaccessor/test_authority.py::test_a_renewal_never_changes_the_limits",
    ),
)
