"""Forks workers that start together: starting_workers.py COUNT ARGUMENTS_OF_CONNECT_AS_JSON

Each reads the table `visit`, writes a row, and waits until its reads are local. It prints the host of each TCP
connection that it has opened, as one JSON list.
"""

import json
import os
import socket
import sys
import time
import traceback

# A server with many workers loads its application before it forks.
from dbaccessor import connect


def work(arguments):
    hosts = []

    def record(event, details):
        if event == "socket.connect" and details[0].family != socket.AF_UNIX:
            hosts.append(details[1][0])

    sys.addaudithook(record)
    db = connect(**arguments, autocommit=True)
    db.execute("SELECT count(*) FROM visit").fetchone()
    db.execute("INSERT INTO visit VALUES (?)", (os.getpid(),))
    deadline = time.monotonic() + 30
    while not db._session.reader.is_attached() and time.monotonic() < deadline:
        time.sleep(0.1)
    os.write(1, json.dumps(hosts).encode() + b"\n")


if __name__ == "__main__":
    count = int(sys.argv[1])
    for _ in range(count):
        if os.fork() == 0:
            try:
                work(json.loads(sys.argv[2]))
            except BaseException:
                traceback.print_exc()
            os._exit(0)
    for _ in range(count):
        os.wait()
