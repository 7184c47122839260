"""Records the calls of Python functions in a block."""

import contextlib
import gc
import sys


@contextlib.contextmanager
def python_calls():
    """Yield a list that receives the name of each function that this thread calls.

    The garbage collector is off meanwhile. It would add Hypothesis's callback, and the finalizers of objects that
    earlier tests left.
    """
    calls = []
    gc.disable()
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_name))
    try:
        yield calls
    finally:
        sys.setprofile(None)
        gc.enable()
