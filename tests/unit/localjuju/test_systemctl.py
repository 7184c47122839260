"""The output of systemctl on a unit."""

import asyncio

from localjuju import tool_wire
from localjuju.systemd import supervisor, systemctl, unit_file


def test_active_timers_are_listed_with_their_services():
    services = supervisor.Supervisor()
    for name, state in (("backup.timer", "active"), ("stopped.timer", "inactive"), ("web.service", "active")):
        spec = unit_file.parse(name, "[Service]\nExecStart=/bin/true\n")
        services.services[name] = supervisor.Running(name, spec, state)

    def rows(*words: str) -> list[list[str]]:
        call = tool_wire.Call("", "/", b"", "systemctl", ("list-timers", *words))
        return [line.split() for line in asyncio.run(systemctl.Systemctl(services).answer(call)).out.splitlines()[1:-2]]

    assert rows() == rows("backup") == [["-", "-", "-", "-", "backup.timer", "backup.service"]]
    assert rows("other") == []
