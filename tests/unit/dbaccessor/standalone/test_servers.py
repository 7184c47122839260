"""Which server configurations are reported. `tox -e programs` runs a real uWSGI."""

import sys
import types

import pytest

from dbaccessor.standalone.program import servers
from message_facts import has_facts

OWN_PID = 100
OTHER_PID = 200


@pytest.mark.parametrize(
    ("master", "worker", "processes", "has_threads", "starts_member", "symptom"),
    [
        pytest.param(OWN_PID, 0, 1, 1, False, "may hang", id="in the master"),
        pytest.param(0, 0, 2, 1, False, "may hang", id="before the fork, without a master"),
        pytest.param(OTHER_PID, 1, 2, 0, True, "crashed member", id="a member without threads"),
        pytest.param(OTHER_PID, 1, 2, 0, False, None, id="a client without threads"),
        pytest.param(OTHER_PID, 1, 2, 1, True, None, id="in a worker"),
        pytest.param(0, 0, 1, 1, True, None, id="a single process"),
    ],
)
def test_uwsgi_problem_names_the_options_that_work(
    monkeypatch, master, worker, processes, has_threads, starts_member, symptom
):
    uwsgi = types.SimpleNamespace(
        masterpid=lambda: master, worker_id=lambda: worker, numproc=processes, has_threads=has_threads
    )
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi)
    monkeypatch.setattr(servers, "os", types.SimpleNamespace(getpid=lambda: OWN_PID))

    problem = servers.find_problem(starts_member=starts_member)

    assert has_facts(problem, symptom, "--lazy-apps", "--enable-threads") if symptom else problem is None


def test_a_programs_own_uwsgi_module_is_ignored(monkeypatch):
    monkeypatch.setitem(sys.modules, "uwsgi", types.ModuleType("uwsgi"))

    assert servers.find_problem(starts_member=True) is None


@pytest.mark.parametrize(
    ("server", "remedy"),
    [("mod_wsgi", "WSGIApplicationGroup"), ("uwsgi", "--single-interpreter"), ("other_server", "main interpreter")],
)
def test_a_subinterpreter_is_reported_with_the_servers_remedy(monkeypatch, server, remedy):
    monkeypatch.setitem(sys.modules, server, types.SimpleNamespace(masterpid=lambda: OTHER_PID, has_threads=1))
    assert servers.find_problem(starts_member=False) is None

    monkeypatch.setattr(servers, "_is_subinterpreter", lambda: True)

    assert has_facts(servers.find_problem(starts_member=False), "subinterpreter", remedy)
