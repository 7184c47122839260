from controller.jobs import stacks
from controller.jobs.messages import MAX_OUTPUT_CHARACTERS


def thread(name, depth):
    frames = (f'  File "/package/work.py", line {n} in {name}\n' for n in range(depth))
    return f"Thread 0x1 (most recent call first):\n{''.join(frames)}\n"


def test_both_ends_of_the_main_thread_are_shown_despite_many_deep_threads():
    dump = "".join(thread(f"other{n}", 100) for n in range(99)) + thread("main", 100)

    lines = stacks.summary(dump, "/package")

    assert len("\n".join(lines)) < MAX_OUTPUT_CHARACTERS
    assert '  File "work.py", line 99 in main' in lines
    assert lines[-1] == '  File "work.py", line 0 in main'


def test_equal_threads_are_shown_once():
    assert len(stacks.summary(thread("pool", 1) * 30 + thread("main", 1), "/package")) == 4
