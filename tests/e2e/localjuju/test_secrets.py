"""A user gives a secret to a charm with Juju's commands."""

import json

from clusters import pulse_run
from clusters.pulse_run import APP
from system.typed_commands import Terminal


def test_a_charm_reads_a_users_secret_while_it_is_granted(tmp_path):
    with pulse_run.pulse_run(tmp_path) as run:
        terminal = Terminal(run.client, tmp_path)
        run.deploy()
        terminal.type("echo 'word: first' >content.yaml", "printf text >file")
        uri = terminal.type("juju add-secret token --file content.yaml long#file=file coded#base64=eA==").strip()
        read = f"juju exec -u {APP}/0 'secret-get {uri} --refresh --format json' 2>&1"

        assert "already exists" in terminal.type("! juju add-secret token word=again 2>&1")
        assert 'key "X" not valid' in terminal.type("! juju add-secret other X=1 2>&1")
        assert "cannot read" in terminal.type("! juju add-secret other --file missing 2>&1")
        assert "not found" in terminal.type("! juju grant-secret token missing 2>&1")
        terminal.type(f"! {read}", f"juju grant-secret token {APP}")
        assert json.loads(terminal.type(read)) == {"word": "first", "long": "text", "coded": "x"}

        terminal.type(f"juju update-secret {uri} word=second --name renamed --auto-prune")
        run.settle()
        assert run.hook_names(0)[-1] == "secret-changed"
        assert "word: first" in terminal.type("juju show-secret renamed --reveal --revision 1")
        assert json.loads(terminal.type(read)) == {"word": "second"}
        assert "revision 1 not found" in terminal.type("! juju show-secret renamed --reveal --revision 1 2>&1")

        terminal.type(f"juju revoke-secret renamed {APP}", f"! {read}")
        assert "renamed" in terminal.type("juju secrets")
        assert terminal.type("juju remove-secret renamed", "juju secrets --format json") == "{}\n"
