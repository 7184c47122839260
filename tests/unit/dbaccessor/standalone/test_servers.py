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


@pytest.mark.parametrize("group", ["", "example.com|/shop"])
def test_mod_wsgi_subinterpreter_names_the_directive_that_works(monkeypatch, group):
    monkeypatch.setitem(sys.modules, "mod_wsgi", types.SimpleNamespace(application_group=group))

    problem = servers.find_problem(starts_member=False)

    assert has_facts(problem, "WSGIApplicationGroup", "GLOBAL") if group else problem is None
