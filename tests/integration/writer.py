"""Adds rows through this machine's controllerd, and prints the key of each row that was acknowledged.

It runs on a unit's machine with any Python 3, until its standard input is closed.
"""

import http.client
import json
import select
import socket
import sys
import uuid

SOCKET = "/var/lib/ha-controller/control.socket"
PAUSE_SECONDS = 0.4


def is_written(key: str) -> bool:
    request = {"sql": "INSERT INTO acknowledged VALUES (?)", "params": [key], "apply": True, "deadline-seconds": 3}
    connection = http.client.HTTPConnection("controllerd")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.settimeout(5)
    try:
        connection.sock.connect(SOCKET)
        connection.request("POST", "/sql/write", json.dumps(request))
        response = connection.getresponse()
        return response.status == 200 and json.load(response)["applied"]
    except (OSError, http.client.HTTPException, ValueError):
        return False
    finally:
        connection.close()


if __name__ == "__main__":
    while not select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
        if is_written(key := uuid.uuid4().hex):
            print(key, flush=True)
