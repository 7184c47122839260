"""localjuju's Juju API, on a model without machines. tests/integration exercises it with python-libjuju."""

import asyncio
import base64
import contextlib
import http.client
import inspect
import json
import ssl

import pytest
from websockets.asyncio.client import connect

from localjuju import client
from localjuju.model_api import client_files, shapes, watching
from localjuju.model_api.runs import Controller, ModelRun
from localjuju.model_api.server import Server
from localjuju.server import view
from localjuju.server.verbs import Verbs
from localjuju.state.entities import ModelSettings
from localjuju.state.model import Model
from models.localjuju_model import CHARM, add

UUID = "5c0ffee5-0000-4000-8000-000000000000"


class Run(ModelRun):
    """An in-process model. `asked` records the commands that change something."""

    def __init__(self):
        super().__init__("test", UUID, None)
        self.model = Model("test", ModelSettings(), clock=lambda: 0.0)
        self.model.add_app("app", CHARM, {}, {})
        self.asked = []
        self.ended = False
        self.changed = asyncio.Event()

    async def ask(self, verb, *, deadline_seconds=30.0, **params):
        inspect.signature(getattr(Verbs, f"do_{verb.replace('-', '_')}")).bind(self, **params)
        if self.ended:
            raise client.NotRunning("the model has ended")
        match verb:
            case "changed":
                if params["revision"] == self.model.revision:
                    await self.changed.wait()
                status, relations = view.status(self.model), view.relations(self.model)
                return {"revision": self.model.revision, "status": status, "relations": relations}
            case "status":
                return view.status(self.model)
            case "model-config" if "changes" not in params:
                return {"update-status-hook-interval": 60.0}
            case "actions":
                return {"greet": {"description": "Say hello."}}
            case "run":
                words = params["params"]["to"]
                return {params["unit"]: {"status": "completed", "results": {"words": words}, "log": []}}
            case "upload-charm":
                return {"charm-url": "local:web-1"}
        self.asked.append((verb, params))
        return {"units": ["app/7"], "settings": {}}


class OneModel(Controller):
    def __init__(self):
        super().__init__(None, "c0", "127.0.0.1:17070", "", "3.6.26")
        self.only = Run()

    async def runs(self):
        return [self.only]

    async def run(self, uuid):
        if uuid != UUID:
            raise client.ClientError(f'model "{uuid}" not found')
        return self.only


class Connection:
    def __init__(self, socket):
        self._socket = socket
        self._number = 0

    async def answer(self, facade, version, method, params=None, **more):
        self._number += 1
        asked = {"request-id": self._number, "type": facade, "version": version, "request": method}
        await self._socket.send(json.dumps({**asked, "params": params, **more}))
        answer = json.loads(await self._socket.recv())
        assert answer["request-id"] == self._number
        return answer

    async def ask(self, *words, **more):
        answer = await self.answer(*words, **more)
        assert "error" not in answer, answer
        return answer["response"]

    async def login(self, password="right"):
        return await self.answer("Admin", 3, "Login", {"auth-tag": "user-admin", "credentials": password})


def serve(story):
    """Run a scenario, passing it the served model, the port and a function that connects to the model."""

    async def run():
        made, controller = client_files.identity("127.0.0.1"), OneModel()
        context = ssl.create_default_context(cadata=made.certificate)
        async with Server(controller, "right").serving("127.0.0.1", 0, made.context) as port:

            @contextlib.asynccontextmanager
            async def connected(path=f"model/{UUID}/api"):
                async with connect(f"wss://127.0.0.1:{port}/{path}", ssl=context) as socket:
                    yield Connection(socket)

            async with asyncio.timeout(10):
                await story(controller.only, connected, (port, context))

    asyncio.run(run())


def test_model_that_stops_during_listing_is_omitted(tmp_path):
    class Models:
        names = staticmethod(lambda: ["ending"])
        client = staticmethod(lambda _: client.Client(tmp_path))

    assert asyncio.run(Controller(Models(), "c0", "", "", "3.6.26").runs()) == []


def test_requests_need_a_login():
    async def story(run, connected, _):
        async with connected() as connection:
            assert (await connection.answer("Client", 8, "FullStatus"))["error"] == "not logged in"
            assert (await connection.login("wrong"))["error"] == "invalid entity name or password"
            assert (await connection.login())["response"]["model-tag"] == f"model-{UUID}"
            assert (await connection.ask("Client", 8, "FullStatus"))["model"]["name"] == "test"

    serve(story)


def test_unsupported_request_is_refused_by_name():
    async def story(run, connected, _):
        async with connected("api") as connection:
            facades = (await connection.login())["response"]["facades"]
            assert {"name": "Application", "versions": [20]} in facades
            assert "Application(20).Expose" in (await connection.answer("Application", 20, "Expose"))["error"]
            assert 'interface "Storage"' in (await connection.answer("Storage", 6, "ListPools"))["error"]
            assert "to the controller" in (await connection.answer("Client", 8, "FullStatus"))["error"]
        async with connected("model/0-0/api") as connection:
            assert (await connection.login())["error"] == 'model "0-0" not found'

    serve(story)


def test_a_watcher_reports_all_entities_then_changes_and_the_end_of_the_model():
    async def story(run, connected, _):
        async with connected() as connection:
            await connection.login()
            watcher = (await connection.ask("Client", 8, "WatchAll"))["watcher-id"]
            first = await connection.ask("AllWatcher", 3, "Next", Id=watcher)
            assert [(kind, change) for kind, change, _ in first["deltas"]] == [
                ("model", "change"),
                ("application", "change"),
                ("relation", "change"),
            ]

            waiting = asyncio.create_task(connection.ask("AllWatcher", 3, "Next", Id=watcher))
            add(run.model)
            run.changed.set()
            second = {kind: data for kind, _, data in (await waiting)["deltas"]}
            assert (second["unit"]["name"], second["unit"]["machine-id"], second["machine"]["id"]) == (
                "app/0",
                "0",
                "0",
            )

            run.ended = True
            last = await connection.ask("AllWatcher", 3, "Next", Id=watcher)
            assert {(kind, change) for kind, change, _ in last["deltas"]} == {
                (kind, "remove") for kind in ("application", "unit", "machine", "relation")
            }

    serve(story)


def test_action_is_enqueued_and_its_result_fetched_later():
    async def story(run, connected, _):
        async with connected() as connection:
            await connection.login()
            wanted = [
                {"receiver": "unit-app-0", "name": "greet", "parameters": {"to": "you"}},
                {"receiver": "unit-app-0", "name": "curse"},
            ]
            greet, curse = (await connection.ask("Action", 7, "EnqueueOperation", {"actions": wanted}))["actions"]
            assert curse["error"]["code"] == "not found"
            for _ in range(100):
                (result,) = (await connection.ask("Action", 7, "Actions", {"entities": [greet["action"]]}))["results"]
                if result["status"] != "running":
                    break
            assert (result["status"], result["output"]) == ("completed", {"words": "you"})

    serve(story)


def test_deploy_with_unsupported_arguments_is_refused():
    async def story(run, connected, _):
        async with connected() as connection:
            await connection.login()
            web = {"application": "web", "charm-url": "local:web-1", "num-units": 2, "config-yaml": "web: {n: '1'}"}
            asked = [web, {**web, "placement": [{"scope": "#", "directive": "0"}]}, {**web, "storage": {"data": {}}}]
            fine, placed, stored = (await connection.ask("Application", 20, "Deploy", {"applications": asked}))[
                "results"
            ]
            assert fine == {}
            assert "a machine of its own" in placed["error"]["message"]
            assert "does not support storage" in stored["error"]["message"]
            assert run.asked == [
                ("deploy", {"path": "local:web-1", "name": "web", "units": 2, "bind": {}, "config": {"n": "1"}})
            ]

    serve(story)


APP, UNIT = {"application-tag": "application-app", "force": False}, {"unit-tag": "unit-app-0", "force": True}


@pytest.mark.parametrize(
    ("facade", "method", "params", "verb", "asked"),
    [
        ("Application", "AddUnits", {"application": "app", "num-units": 2}, "add-unit", {"app": "app", "units": 2}),
        (
            *("Application", "DestroyUnit", {"units": [UNIT]}),
            *("remove-unit", {"units": ["app/0"], "force": True, "no_wait": False}),
        ),
        (
            *("Application", "DestroyUnit", {"units": [{**UNIT, "max-wait": 0}]}),
            *("remove-unit", {"units": ["app/0"], "force": True, "no_wait": True}),
        ),
        (
            *("Application", "DestroyApplication", {"applications": [APP]}),
            *("remove-application", {"app": "app", "force": False, "no_wait": False}),
        ),
        (
            *("MachineManager", "DestroyMachineWithParams", {"machine-tags": ["machine-0"], "force": True}),
            *("remove-unit", {"units": ["app/0"], "force": True, "no_wait": True}),
        ),
        (
            *("Application", "SetCharm", {"application": "app", "charm-url": "local:web-1"}),
            *("refresh", {"app": "app", "path": "local:web-1"}),
        ),
        (
            *("Application", "SetConfigs", {"Args": [{"application": "app", "config": {"n": "2"}}]}),
            *("config", {"app": "app", "changes": {"n": "2"}}),
        ),
        (
            *("Application", "UnsetApplicationsConfig", {"Args": [{"application": "app", "options": ["n"]}]}),
            *("config", {"app": "app", "reset": ["n"]}),
        ),
        (
            *("Application", "ResolveUnitErrors", {"tags": {"entities": [{"tag": "unit-app-0"}]}, "retry": True}),
            *("resolve", {"unit": "app/0", "retry": True}),
        ),
        (
            *("ModelConfig", "ModelSet", {"config": {"logging-config": "x"}}),
            *("model-config", {"changes": {"logging-config": "x"}, "only_known": False}),
        ),
    ],
)
def test_changes_are_forwarded_to_the_daemon(facade, method, params, verb, asked):
    async def story(run, connected, _):
        add(run.model)
        version = {"Application": 20, "MachineManager": 10, "ModelConfig": 3}[facade]
        async with connected() as connection:
            await connection.login()
            answer = await connection.ask(facade, version, method, params)
            assert not any("error" in result for result in answer.get("results", []))
            assert run.asked == [(verb, asked)]

    serve(story)


def test_commands_run_on_units_as_actions_do():
    async def story(run, connected, _):
        async with connected() as connection:
            await connection.login()
            asked = {"units": ["app/0"], "applications": [], "commands": "ls", "timeout": 5_000_000_000}
            (task,) = (await connection.ask("Action", 7, "Run", asked))["actions"]
            assert task["action"]["receiver"] == "unit-app-0"
            assert run.asked == [("exec", {"unit": "app/0", "command": "ls", "wait_seconds": 5.0})]

    serve(story)


@pytest.mark.parametrize(("password", "status"), [("right", 200), ("wrong", 401)])
def test_a_charm_is_uploaded_with_the_same_password(password, status):
    async def story(run, connected, address):
        def upload():
            port, context = address
            token = base64.b64encode(f"user-admin:{password}".encode()).decode()
            headers = {"Authorization": f"Basic {token}"}
            made = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=5)
            with contextlib.closing(made) as connection:
                connection.request("POST", f"/model/{UUID}/charms?series=", b"x" * 600_000, headers)
                answer = connection.getresponse()
                return answer.status, json.loads(answer.read())

        assert await asyncio.to_thread(upload) == (
            status,
            {"charm-url": "local:web-1"} if status == 200 else {"error": "invalid entity name or password"},
        )

    serve(story)


def test_the_two_forms_of_a_status_agree():
    model = Model("test", ModelSettings(), clock=lambda: 0.0)
    model.add_app("app", CHARM, {}, {})
    add(model)
    seen = {"status": view.status(model), "relations": view.relations(model)}

    whole = shapes.full_status(seen)["applications"]["app"]["units"]["app/0"]
    unit = {kind: data for kind, _, data in shapes.entities(seen, UUID, {})}["unit"]

    assert whole["workload-status"]["info"] == unit["workload-status"]["message"] == "waiting for machine"
    assert whole["agent-status"]["since"] == unit["agent-status"]["since"] == "1970-01-01T00:00:00Z"


def test_only_differences_are_reported():
    before = {("unit", "a/0"): {"n": 1}, ("unit", "a/1"): {"n": 1}, ("unit", "a/2"): {"n": 1}}
    now = {("unit", "a/0"): {"n": 1}, ("unit", "a/1"): {"n": 2}}

    assert watching.differences(before, now) == [("unit", "change", {"n": 2}), ("unit", "remove", {"n": 1})]
