"""Calls `dbaccessor.connect` and prints the outcome, then repeats for each line of input: ARGUMENTS_JSON MODULE…

It uses only the public API, because it also runs on released versions.
"""

import json
import sys

import dbaccessor
from dbaccessor import dbapi
from plugins import member_processes

if __name__ == "__main__":
    member_processes.abort_at_a_crash()
    for module in sys.argv[2:]:
        __import__(module)
    while True:
        try:
            dbaccessor.connect(**json.loads(sys.argv[1]))
        except dbapi.Error as error:
            print(error, flush=True)
        else:
            print("ready", flush=True)
        if not sys.stdin.readline():
            break
