"""Deliberate bugs in the refusal of old and unpatched peers."""

from mutation.change import Change

CHANGES = (
    Change(
        "versions are compared as text",
        "dbaccessor.support.compatible_versions:_numbers",
        "str",
        "tests/unit/dbaccessor/network/test_peer_version.py"
        "::test_an_older_release_is_refused_although_it_may_sort_later_as_text",
    ),
    Change(
        "a member gives up its data while an old member leads",
        "dbaccessor.member.policy.unsupported_peers:restrict",
        "lambda view, action: action",
        "tests/unit/dbaccessor/member/policy/test_unsupported_peers.py::test_member_waits_instead_of_acting",
    ),
)
