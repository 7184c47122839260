from dbaccessor.client.sync.wait_queue import Place, WaitQueue
from dbaccessor.client.write_window import WriteWindow


def test_places_get_their_turn_in_the_order_in_which_they_joined():
    queue = WaitQueue()
    places = [Place() for _ in range(3)]
    for place in places:
        place.occupied.acquire()
        queue.join(place)

    for first in places:
        assert [place for place in places if queue.wait(place, 0)] == [first]
        first.occupied.release()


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
