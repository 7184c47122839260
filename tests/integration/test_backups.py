"""A backup is uploaded through the model's proxy to an S3 server over TLS, and restored into a new deployment."""

import base64
import json
from pathlib import Path

import charm_files
import jubilant
import pytest
from deployment import APP, WAIT_SECONDS, Deployment, until
from machines import ON_LOCALJUJU

from backup import s3, s3_settings
from system import s3_server

pytestmark = [pytest.mark.long, pytest.mark.skipif(ON_LOCALJUJU, reason="localjuju has no juju-https-proxy")]


def test_a_backup_in_s3_is_listed_and_restored_by_a_new_application(deployment: Deployment, tmp_path: Path):
    juju, old, new = deployment.juju, f"{APP}/0", "second/0"
    deployment.deploy(1)
    this_machine = deployment.on(old, "ip", "route", "show", "default").split()[2]

    with s3_server.running(tmp_path) as server, s3_server.serving(s3_server.Tunnel, this_machine) as proxy:
        proxy.tunnels = 0
        with s3.open_bucket(s3_settings.parse({**server, "bucket": "backups"}, {})) as bucket:
            bucket._client.create_bucket(Bucket="backups")
        juju.model_config({"juju-https-proxy": proxy.url})
        keys = juju.add_secret("s3-keys", {name: server[name] for name in ("access-key", "secret-key")})
        settings = {
            "endpoint": server["endpoint"].replace("127.0.0.1", s3_server.BEHIND_PROXY),
            "bucket": "backups",
            "path": "prod",
            "s3-uri-style": "path",
            "tls-ca-chain": base64.b64encode(json.loads(server["tls-ca-chain"])[0].encode()).decode(),
        }
        juju.deploy(charm_files.s3_provider(deployment.charm, tmp_path), "s3", config=settings, to="0")
        juju.grant_secret(keys, "s3")
        juju.config("s3", {"credentials": keys})
        juju.deploy(deployment.charm, "second")
        for app in (APP, "second"):
            juju.integrate(app, "s3")
        juju.wait(lambda status: jubilant.all_active(status) and jubilant.all_agents_idle(status))

        deployment.stop_writing()
        s3_url = deployment.action(old, "create-backup")["s3"]
        name = s3_url.rpartition("/")[2]
        until("its listing", lambda: name in deployment.action(new, "list-backups").get("backups", ""))
        juju.run(new, "restore-backup", {"file": name, "new-cluster": True, "apply": new}, wait=WAIT_SECONDS)

    deployment.units()
    assert deployment.rows(new) >= set(deployment.writers.acknowledged)
    assert proxy.tunnels
