"""Deliberate bugs in the replication of a large transaction in parts."""

from mutation.change import Change

_ASSEMBLER = "tests/unit/dbaccessor/backup/test_log_transactions.py"
_LIMIT = "tests/unit/dbaccessor/member/test_transaction_limit.py"

CHANGES = (
    Change(
        "a backup or a replica applies a part before its transaction has committed",
        "dbaccessor.backup.log_transactions:_decode_frames",
        "lambda entry: original(entry)._replace(part=0)",
        f"{_ASSEMBLER}::test_only_complete_transactions_come_out_in_the_order_of_their_commits",
    ),
    Change(
        "a reader of the log keeps the parts that the node has discarded",
        "dbaccessor.backup.log_transactions:_decode_frames",
        "lambda entry: original(entry)._replace(split_id=5)",
        f"{_ASSEMBLER}::test_an_entry_with_another_id_discards_the_parts",
    ),
    Change(
        "the leader sends parts to a member that cannot read them",
        "dbaccessor.member.transaction_limit:can_send_parts",
        "lambda view, could_before: could_before or original(view, could_before)",
        f"{_LIMIT}::test_parts_need_every_member",
    ),
    Change(
        "an older backup command copies a log with parts",
        "dbaccessor.member.proxy.admission:_check_parts",
        "lambda hello, own: None",
        f"{_LIMIT}::test_an_old_caller_gets_no_log_with_parts",
    ),
)
