"""Deliberate bugs in what protects a cluster from an operator's mistakes, and from the machine's other users."""

from mutation.change import Change

CHANGES = (
    Change(
        "a newer epoch of any cluster with the same name supersedes this one",
        "dbaccessor.member.policy.cluster_identity:ClusterIdentity.includes",
        "lambda self, name, *_: name == self.name",
        "tests/unit/dbaccessor/member/proxy/test_peer_news.py"
        "::test_a_newer_epoch_of_another_cluster_with_the_same_name_is_ignored",
    ),
    Change(
        "a machine that ran alone serves its own data under the longer list",
        "dbaccessor.member.policy.cluster_identity:start_problem",
        "lambda *_: None",
        "tests/unit/dbaccessor/member/policy/test_cluster_identity.py"
        "::test_node_without_peers_does_not_start_if_another_cluster_is_listed",
    ),
    Change(
        "an old copy of a single member supersedes the cluster that has grown from it",
        "dbaccessor.member.policy.copied_data:decide",
        "lambda *facts: Reconfigure((), original(*facts).reason)",
        "tests/unit/dbaccessor/member/policy/test_cluster_identity.py::test_the_copy_of_a_single_member_becomes_a_cluster_of_its_own",
    ),
    Change(
        "a directory's connection accepts any cluster at its address",
        "dbaccessor.client.directory_connector:DirectoryConnector._other_cluster",
        "lambda *_: None",
        "tests/functional/dbaccessor/standalone/test_mistakes.py::test_a_directory_never_reaches_the_cluster_of_another",
    ),
    Change(
        "a restore does not ask the backup's members",
        "dbaccessor.backup.source_check:objection",
        "lambda *_: None",
        "tests/functional/dbaccessor/backup/test_backup.py"
        "::test_restore_on_a_spare_machine_is_refused_while_the_original_serves",
    ),
    Change(
        "a copy on a spare machine seeks out the members that were down during its restore",
        "dbaccessor.backup.restoring:_members_to_supersede",
        """
from dbaccessor.backup import source_check  # The module needs this name for itself.
changed = lambda members, *_: tuple(members)
""",
        "tests/functional/dbaccessor/standalone/test_mistakes.py::test_a_restore_elsewhere_harms_the_original_only_by_force",
    ),
    Change(
        "an empty disk proves that its member has no newer writes",
        "dbaccessor.member.policy.witnesses:has_no_entries",
        "lambda peer, view: shows_no_entries(peer)",
        "tests/unit/dbaccessor/member/policy/test_witnesses.py::test_empty_disk_is_not_evidence_without_a_charm",
    ),
    Change(
        "without TLS, every user of the machine gets in",
        "dbaccessor.network.peer_user:is_trusted",
        "lambda stream: True",
        "tests/unit/dbaccessor/member/proxy/test_refusing.py"
        "::test_without_tls_another_user_is_refused_and_learns_nothing",
    ),
)
