"""The README's Juju commands run as written under localjuju."""

import re

import pytest

from clusters import charm_run
from localjuju.client import Client
from system.typed_commands import ROOT, Terminal


@pytest.mark.timeout(300)
def test_deploy_add_unit_and_get_cluster(client: Client, tmp_path):
    block = re.findall(r"```sh\n(juju deploy .*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[0]
    deploy, add_unit, show_status, get_cluster = block.splitlines()
    terminal = Terminal(client, tmp_path)

    # Packing needs charmcraft. localjuju also deploys the source tree.
    terminal.type(deploy.replace("$(scripts/pack)", str(ROOT)), add_unit)
    client.wait(lambda status: charm_run.has_voters(status, 3), 200, "three voters")

    assert "controller/2" in terminal.type(show_status)
    assert re.search(r"may-lose: .?1", terminal.type(get_cluster))
