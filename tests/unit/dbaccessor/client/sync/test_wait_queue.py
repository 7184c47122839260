from dbaccessor.client.sync.wait_queue import Place, WaitQueue
from dbaccessor.client.write_window import WriteWindow


def test_only_the_first_thread_has_the_only_turn_after_the_queue_has_narrowed():
    window = WriteWindow()
    queue = WaitQueue(window.size)
    first, second = Place(), Place()
    with first.occupied, second.occupied:
        queue.join(first)
        queue.join(second)
        assert queue.wait(second, 0) and not queue.has_only_turn(first)

        window.narrow()

        assert queue.has_only_turn(first) and not queue.has_only_turn(second)
