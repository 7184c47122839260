"""Deliberate bugs in how the client meets a signal handler's exception, a failed commit, and other writers."""

from mutation.change import Change

_LAST_POINTS = (
    "tests/functional/dbaccessor/client/test_interruptions.py::test_an_exception_at_the_last_points_of_a_file"
)
_CONNECTION = "tests/functional/dbaccessor/dbapi/test_connection.py"
_WAIT_QUEUE = "tests/unit/dbaccessor/client/sync/test_wait_queue.py"

CHANGES = (
    Change(
        "a signal handler's exception is taken for the socket's",
        "dbaccessor.support.interruptions:is_from_handler",
        "lambda error: False",
        _LAST_POINTS,
    ),
    Change(
        "a block whose exit is interrupted keeps its transaction open",
        "dbaccessor.support.interruptions:guard",
        "lambda manager, cleanup: None",
        _LAST_POINTS,
    ),
    Change(
        "a second commit reports success for a lost transaction",
        "dbaccessor.dbapi.transactions:Transactions.commit",
        "lambda self: self.accept_failed_commit() or original(self)",
        f"{_CONNECTION}::test_a_failed_commit_keeps_failing_until_rollback",
    ),
    Change(
        "the thread that has asked last gets the write lock first",
        "dbaccessor.client.sync.wait_queue:WaitQueue._front",
        "lambda self: [place for place in self._places.copy() if place.occupied.locked()][-1:]",
        f"{_WAIT_QUEUE}::test_places_get_their_turn_in_the_order_in_which_they_joined",
    ),
)
