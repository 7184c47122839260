"""Records the calls of Python functions in a block."""

import contextlib
import gc
import sys


@contextlib.contextmanager
def python_calls():
    """Yield a list that receives the name of each function that this thread calls.

    The garbage collector is disabled during the block. Otherwise the list would include Hypothesis's callback and the
    finalizers of objects left by earlier tests.
    """
    calls = []
    gc.disable()
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_name))
    try:
        yield calls
    finally:
        sys.setprofile(None)
        gc.enable()
