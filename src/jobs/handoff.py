"""Passes controllerd's connection from the service that the jobs' socket has started to the service that runs the job.

Each run needs its own dynamic user, which systemd can only name after the service's instance. A user name is limited to
31 characters. Since systemd 258, the instance of a socket's service contains counters that grow with the uptime, and
can exceed that limit. So that service only starts a second one, with a short instance name.

The charm installs this file as a script, which runs twice for every run. It imports as little as possible.
"""

import os
import runpy
import socket
import sys

# This is long enough for a thousand runs that start in the same second.
_START_SECONDS = 300.0


def send(template: str, directory: str) -> None:
    """Start an instance of `template`, which connects to a socket in `directory`, and send it standard input."""
    instance = os.urandom(12).hex()
    service = template.replace("@", f"@{instance}")
    path = f"{directory}/{instance}"
    # Otherwise, a run that starts as controllerd begins to stop would be queued behind that stop, which waits for it.
    command = ["systemctl", "start", "--no-block", "--job-mode=ignore-dependencies", service]
    with socket.create_server(path, family=socket.AF_UNIX) as listener:
        try:
            if os.spawnvp(os.P_WAIT, command[0], command) != 0:
                sys.exit(f"cannot start {service}: see the preceding message from systemctl")
            listener.settimeout(_START_SECONDS)
            run, _ = listener.accept()
        except TimeoutError:
            sys.exit(f"{service} did not start within {_START_SECONDS:g} s: see `journalctl -u {service}`")
        finally:
            os.unlink(path)  # noqa: PTH108 - pathlib is slow to import.
    with run:
        socket.send_fds(run, [b"."], [0])


def receive(module: str) -> None:
    """Replace standard input with the connection that arrives on it, and run `module` as the main program."""
    with socket.socket(fileno=os.dup(0)) as sender:
        _, (connection,), _, _ = socket.recv_fds(sender, bufsize=1, maxfds=1)
    os.dup2(connection, 0)
    os.close(connection)
    # systemd keeps this copy until it has killed the run's processes, and only then may controllerd see an EOF.
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.connect(os.environ["NOTIFY_SOCKET"])
        socket.send_fds(systemd, [b"FDSTORE=1"], [0])
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    if sys.argv[1] == "send":
        send(*sys.argv[2:])
    else:
        receive(*sys.argv[2:])
