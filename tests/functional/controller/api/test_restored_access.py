"""A restore or recovery on real controllers gives no access that was revoked in the data that it replaces."""

import asyncio
import contextlib
import shutil
import uuid

import pytest

from clusters.api_cluster import PORT, api, form, opened, register
from clusters.loopback import Cluster
from clusters.offline import hactl, json_output
from controller.api import connection
from controller.api.agent import agent_conf
from controller.api.messages import LoginParams, RPCError
from controller.api.scopes import HostPort
from controller.domain.history import events
from dbaccessor.cli import entry_point
from dbaccessor.state.store import Store
from message_facts import has_facts


class Controller:
    """One controller, and every login that it has issued, by label."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.ca_cert = opened(cluster, 0).ca_cert
        self.logins = {}

    def post(self, target, **document):
        status, answer = self.cluster.request(0, "POST", target, 20, document)
        assert status == 200, answer
        return answer

    def add_user(self, name, access="login"):
        self.post("/users/add", user=name, access=access)
        self.set_password(name, name)

    def set_password(self, name, label):
        registration = opened(self.cluster, 0, name)
        asyncio.run(register(self.cluster, 0, registration, f"password of {label}"))
        self.logins[label] = f"user-{name}", f"password of {label}", ""

    def add_machine(self, label, model="controller"):
        (machine,) = self.post("/machines/add", uuids=[str(uuid.uuid4())], model=model, manual=True)["machines"]
        self.enrol(label, machine["number"], model)
        return machine["number"]

    def enrol(self, label, number, model="controller"):
        conf = agent_conf.parse(self.post("/machines/enrol", number=number, model=model)["agent-conf"])
        self.logins[label] = conf.tag, conf.oldpassword, conf.model.removeprefix("model-")

    def back_up(self, name):
        self.wait_for_history()
        made = hactl("--state-dir", self.cluster.state_dir(0), "backup", self.cluster.root / name)
        assert made.returncode == 0, made.stderr

    def run_restore(self, name, *options):
        words = ("restore", self.cluster.root / name, "--put-aside", "--partial", "--format", "json", *options)
        return json_output(hactl("--state-dir", self.cluster.state_dir(0), *words))

    def restore(self, name, *, is_data_lost=False):
        self.cluster.terminate(0)
        if is_data_lost:
            shutil.rmtree(Store(self.cluster.state_dir(0)).data_dir)
        report = self.run_restore(name)
        self.start()
        return report

    def recover(self, source, *options):
        state_dir = self.cluster.state_dir(0)
        words = ("recover", source, "--use", source, "--into", state_dir, "--force", "--format", "json", *options)
        return json_output(hactl(*words))

    def wait_for_history(self):
        self.cluster.wait(lambda: not events.spooled(self.cluster.state_dir(0)), "the history is recorded")

    def start(self):
        self.cluster.start(0)
        self.cluster.wait(lambda: self.cluster.serving(0), "the restored controller serves")
        self.cluster.wait(lambda: api(self.cluster, 0).get("listening"), "the API is served")

    def working_logins(self):
        async def try_all():
            labels = set()
            address = HostPort(self.cluster.address(0), PORT)
            context = connection.client_context(self.ca_cert)
            for label, (tag, secret, model) in self.logins.items():
                async with await connection.connect(address, context, model_uuid=model) as api_connection:
                    with contextlib.suppress(RPCError):
                        await api_connection.login(LoginParams(auth_tag=tag, credentials=secret))
                        labels.add(label)
            return labels

        return asyncio.run(try_all())


@pytest.fixture
def controller(tmp_path):
    with Cluster(tmp_path, block=171, tls=True) as cluster:
        form(cluster, 1)
        cluster.wait(lambda: cluster.request(0, "POST", "/machines", 20, {})[0] == 200, "the controller model exists")
        yield Controller(cluster)


def test_whatever_was_revoked_after_the_backup_stays_revoked(controller):
    for name in ("removed", "disabled", "changed", "lowered"):
        controller.add_user(name, "superuser")
    unused_registration = opened(controller.cluster, 0, "changed")
    controller.post("/models/add", name="blog", uuid=str(uuid.uuid4()))
    controller.add_machine("destroyed", "blog")
    _, removed, enrolled = (controller.add_machine(label) for label in ("kept", "removed machine", "old secret"))
    controller.back_up("night.tar")
    controller.post("/users/remove", user="removed")
    controller.post("/users/disable", user="disabled")
    controller.set_password("changed", "new password")
    controller.post("/users/remove", user="lowered")
    controller.add_user("lowered")
    controller.post("/machines/remove", numbers=[removed])
    controller.enrol("new secret", enrolled)
    controller.post("/models/destroy", model="blog")

    plan = controller.run_restore("night.tar", "--dry-run")
    report = controller.restore("night.tar")

    assert controller.working_logins() == {"new password", "lowered", "kept", "new secret"}
    users = controller.cluster.request(0, "GET", "/users", 20)[1]["users"]
    assert {user["name"]: user["access"] for user in users}["lowered"] == "login"
    with pytest.raises(RPCError, match="registration is not valid"):
        asyncio.run(register(controller.cluster, 0, unused_registration, "another password"))
    assert plan["users"] == report["users"] == ["changed", "lowered"]
    assert has_facts(plan["logins"], "current logins"), "a running controller must ask the leader"


@pytest.mark.long
def test_a_newer_backup_brings_back_the_agents_that_an_older_one_lacked(controller):
    controller.add_user("eve")
    controller.back_up("older.tar")
    controller.post("/models/add", name="blog", uuid=str(uuid.uuid4()))
    controller.add_machine("of a new model", "blog")
    controller.add_machine("new machine")
    controller.back_up("newer.tar")
    controller.post("/users/remove", user="eve")

    controller.restore("older.tar")
    controller.restore("newer.tar")

    assert controller.working_logins() == {"of a new model", "new machine"}


def test_a_restore_after_a_total_loss_names_the_users_who_can_log_in(controller):
    controller.add_user("ann")
    controller.add_machine("machine")
    controller.post("/users/add-application", user="shop@relation", password="a former relation's")
    controller.logins["shop"] = "user-shop@relation", "a former relation's", ""
    registration = opened(controller.cluster, 0)
    controller.back_up("night.tar")

    report = controller.restore("night.tar", is_data_lost=True)

    assert controller.working_logins() == {"ann", "machine"}
    assert has_facts(report["logins"], "the backup's", "can log in: ann")
    with pytest.raises(RPCError, match="registration is not valid"):
        asyncio.run(register(controller.cluster, 0, registration, "another password"))


def test_undoing_a_restore_keeps_later_revocations(controller, capsys):
    state_dir = controller.cluster.state_dir(0)
    for name in ("ann", "eve", "bob"):
        controller.add_user(name, "superuser")
    _, removed = (controller.add_machine(label) for label in ("kept", "removed machine"))
    controller.back_up("night.tar")
    controller.post("/models/add", name="blog", uuid=str(uuid.uuid4()))
    controller.add_machine("added after the backup", "blog")
    controller.wait_for_history()
    controller.restore("night.tar")
    controller.post("/users/remove", user="eve")
    controller.post("/users/disable", user="bob")
    controller.cluster.wait(lambda: controller.cluster.request(0, "POST", "/machines", 20, {})[0] == 200, "the model")
    controller.post("/machines/remove", numbers=[removed])
    (old,) = (state_dir / "aside").glob("dqlite-*")

    plan = controller.recover(old)
    controller.cluster.terminate(0)
    assert entry_point.main(["recover", str(old), "--into", str(state_dir), "--force", "--apply"]) == 1
    report = controller.recover(old, "--apply")
    controller.start()

    assert controller.working_logins() == {"ann", "kept", "added after the backup"}
    assert plan["users"] == report["users"] == ["ann"]
    assert has_facts(capsys.readouterr().err, "controllerd", "hactl recover")


@pytest.mark.long
def test_a_second_restore_after_a_total_loss_keeps_the_revocations_of_both_copies(controller):
    for name in ("ann", "before", "after"):
        controller.add_user(name)
    controller.back_up("older.tar")
    controller.post("/users/remove", user="before")
    controller.back_up("newer.tar")
    controller.restore("older.tar", is_data_lost=True)
    controller.post("/users/remove", user="after")
    controller.add_user("new")
    controller.wait_for_history()

    report = controller.restore("newer.tar")

    assert controller.working_logins() == {"ann", "new"}
    assert has_facts(report["logins"], "lose their access: after, before")
