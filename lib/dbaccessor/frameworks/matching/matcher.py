"""The child process that runs searches for `search`: `python matcher.py`. It needs only the standard library.

Its stdin and stdout are one socket. A request is a marshalled tuple of pattern, text and CPU seconds. The response is
one line: FOUND, NOT_FOUND or an error. When the time is up, the kernel kills this process with SIGPROF.
"""

import marshal
import os
import re
import select
import signal
import sys

FOUND = b"1\n"
NOT_FOUND = b"0\n"
_IDLE_SECONDS = 5


def _search(pattern: str, text: str, seconds: float) -> bytes:
    signal.setitimer(signal.ITIMER_PROF, seconds)
    try:
        return FOUND if re.search(pattern, text) else NOT_FOUND
    except Exception as error:  # noqa: BLE001  # The caller reports it.
        return f"{error!a:.200}\n".encode()
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def _main() -> None:
    # Descriptors opened by C code are inherited, and one of them may hold a data directory's lock.
    os.closerange(3, max(map(int, os.listdir("/proc/self/fd"))) + 1)  # noqa: PTH208
    try:
        while True:
            os.write(1, _search(*marshal.load(sys.stdin.buffer)))
            if not select.select([0], [], [], _IDLE_SECONDS)[0]:
                return
    except (EOFError, OSError):  # The caller is gone.
        return


if __name__ == "__main__":
    _main()
