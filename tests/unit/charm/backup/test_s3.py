"""Backups in S3: the relation's settings, and an end-to-end scenario against moto's S3 server."""

from __future__ import annotations

import base64
import dataclasses
import datetime
import http.server
import io
import json
import os
import urllib.parse
from pathlib import Path

import pytest
import s3transfer
from boto3.s3.transfer import TransferConfig
from botocore.awsrequest import AWSResponse
from botocore.httpsession import URLLib3Session
from botocore.stub import Stubber
from ops import testing
from packaging.version import Version
from urllib3 import HTTPResponse

import paths
from backup import archives, names, s3, s3_relation, s3_settings, scheduled
from controller.unit.failure import Failure
from dbaccessor.network.tls import signing
from dbaccessor.state import backup_times
from fakes.charm_machine import FOUNDED, OWN, SECRET, Machine, relation, state
from message_facts import with_facts
from system import s3_server

KEYS = {"access-key": "AKIAIOSFODNN7EXAMPLE", "secret-key": "1e5"}
# Nothing listens there.
GIVEN = {"bucket": "backups", "endpoint": "http://127.0.0.1:1", **KEYS}
HACTL = """#!/bin/sh
for file; do :; done
[ "$1" = restore ] || echo saved >"$file"
echo '{"databases": [{"name": "controller"}], "archive": {"databases": [], "made": "today"}, "lost": "later writes"}'
"""


def parse(environment=None, **changes: str) -> s3_settings.Access:
    return s3_settings.parse(
        GIVEN | {key.replace("_", "-"): value for key, value in changes.items()}, environment or {}
    )


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"bucket": "", "secret_key": " "}, "has not provided bucket, secret-key yet"),
        ({"endpoint": "http://[::1:9000"}, "its endpoint is not a valid URL"),
        (
            {"endpoint": "https://user:password@s3.example.com"},
            "its endpoint is not a valid URL, such as https://s3.example.com$",
        ),
        ({"region": "eu\u2013west\u20131"}, with_facts("region", "ASCII")),
        ({"tls_ca_chain": '["x"]'}, "its tls-ca-chain is not a list of certificates"),
        ({"attributes": '["encrypted"]'}, "its attributes are not a list of HEADER=VALUE pairs"),
    ],
)
def test_missing_or_invalid_s3_settings_are_reported(changes: dict[str, str], reason: str):
    with pytest.raises(ValueError, match=reason):
        parse(**changes)


@pytest.mark.parametrize(
    "endpoint",
    ["s3.example.com", "HTTPS://s3.example.com/\n", "https://s3.example.com/backups", "backups.s3.example.com"],
)
def test_unambiguous_endpoint_spelling_is_accepted(endpoint: str):
    assert parse(endpoint=endpoint).endpoint == "https://s3.example.com"


def test_a_path_has_no_empty_parts():
    assert [parse(path=path).folder for path in ("", "/", "./a//b/", "a")] == ["", "", "a/b/", "a/"]


@pytest.mark.parametrize(
    ("endpoint", "no_proxy", "proxy"),
    [
        ("https://s3.example.com", "localhost,ample.com", "secure"),
        ("http://s3.example.com", "", "plain"),
        ("https://s3.example.com", "localhost, .example.com", ""),
        ("https://10.1.2.3:9000", "10.0.0.0/8", ""),
        ("", "10.0.0.0/8", "secure"),
    ],
)
@pytest.mark.parametrize("prefix", ["JUJU_CHARM_", ""])
def test_s3_proxy_comes_from_the_model_settings(endpoint: str, no_proxy: str, proxy: str, prefix: str):
    environment = {f"{prefix}HTTP_PROXY": "plain", f"{prefix}HTTPS_PROXY": "secure", f"{prefix}NO_PROXY": no_proxy}

    assert parse(environment, endpoint=endpoint).proxy == proxy


def test_a_chain_may_be_a_list_or_base64():
    certificate = signing.found(datetime.datetime.now(datetime.UTC)).certificate
    encoded = base64.b64encode(certificate.encode()).decode()

    for text in (json.dumps([certificate]), json.dumps([encoded]), encoded, certificate):
        assert parse(tls_ca_chain=text).ca.strip() == certificate.strip()


def with_bucket(given: dict[str, str], *secrets: testing.Secret) -> testing.State:
    """The state of a unit with this databag of s3-integrator."""
    bucket = testing.Relation("s3-credentials", interface="s3", remote_app_name="s3", remote_app_data=given)
    own = relation(FOUNDED, OWN)
    return dataclasses.replace(state(own, "10.0.0.4/24"), relations={own, bucket}, secrets={SECRET, *secrets})


def test_s3_keys_are_root_only_and_deleted_with_the_relation(machine: Machine):
    secret = testing.Secret(KEYS)
    given = with_bucket({"bucket": "backups", "endpoint": GIVEN["endpoint"], "secret-extra": secret.id}, secret)
    machine.controllerd.serve()

    with machine.controllerd:
        out = machine.run(machine.context.on.relation_created(*given.get_relations("s3-credentials")), given)
        assert json.loads(paths.S3_ACCESS.read_text())["secret-key"] == KEYS["secret-key"]
        assert paths.S3_ACCESS.stat().st_mode & 0o777 == 0o600
        (asked,) = out.get_relations("s3-credentials")
        assert json.loads(asked.local_app_data["requested-secrets"]) == ["access-key", "secret-key"]
        assert "bucket" not in asked.local_app_data, "a name with the relation's id would change with the relation"
        assert "cannot back up to S3: Could not connect" in out.unit_status.message

        ended = machine.run(machine.context.on.relation_broken(asked), out)

    assert not paths.S3_ACCESS.exists()
    assert ended.unit_status.message != "leaving the cluster"


def offer(machine: Machine, bag: dict[str, str]) -> str:
    """Run a hook with this databag. Return the unit's status."""
    out = machine.run(machine.context.on.config_changed(), with_bucket(bag))
    paths.HACTL.write_text(HACTL)
    return out.unit_status.message


def run(machine: Machine, action: str, **params: str) -> dict[str, str]:
    machine.run(machine.context.on.action(action, params=params), with_bucket({}))
    return dict(machine.context.action_results or {})


@pytest.mark.parametrize("bag", [{}, GIVEN], ids=["incomplete", "unreachable"])
def test_a_backup_that_does_not_reach_its_bucket_has_failed(machine: Machine, bag, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(s3, "ATTEMPTS", 1)
    machine.controllerd.serve()
    with machine.controllerd:
        assert "cannot back up to S3: " in offer(machine, bag)

        with pytest.raises(testing.ActionFailed, match="was created, but it could not be uploaded to S3"):
            run(machine, "create-backup")
        assert scheduled.main("control/0", 1) == 1
        assert "backup failed at" in archives.last_backup.failure_note().text

    assert backup_times.read(paths.STATE_DIR).last is None


def test_failed_bucket_is_retried_but_not_in_every_hook(machine: Machine, monkeypatch):
    answers = ["it is down", ""]
    monkeypatch.setattr(s3_relation, "_try_out", lambda *_: answers.pop(0))
    machine.controllerd.serve()
    with machine.controllerd:
        assert ["it is down" in offer(machine, GIVEN) for _ in range(2)] == [True, True]
        monkeypatch.setattr(s3_relation, "RETRY_SECONDS", 0.0)
        assert ["S3" in offer(machine, GIVEN) for _ in range(2)] == [False, False]


class FaultyS3(http.server.BaseHTTPRequestHandler):
    """Keeps the last file. It refuses the first upload, and damages a file that is named `damaged`."""

    protocol_version = "HTTP/1.1"

    def do_PUT(self) -> None:
        self.server.kept = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.uploads.append(self.headers)
        self._answer(429 if len(self.server.uploads) == 1 else 200, b"")

    def do_GET(self) -> None:
        self._answer(200, self.server.kept.upper() if "damaged" in self.path else self.server.kept)

    do_HEAD = do_GET

    def _answer(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body * (self.command != "HEAD"))

    def log_message(self, *_: object) -> None:
        pass


def test_upload_applies_attributes_retries_and_verifies(tmp_path: Path):
    (tmp_path / "file").write_text("saved")
    attributes = json.dumps(["X-Amz-Server-Side-Encryption=aws:kms", "x-amz-meta-owner: ops"])
    with s3_server.serving(FaultyS3) as server:
        server.uploads = []
        access = parse(endpoint=server.url, attributes=attributes, storage_class="standard_ia")
        with pytest.raises(Failure, match="damaged differs from the uploaded file"), s3.open_bucket(access) as bucket:
            bucket.put("whole", tmp_path / "file")
            bucket.put("damaged", tmp_path / "file")

    sent = [server.uploads[1][f"x-amz-{name}"] for name in ("server-side-encryption", "meta-owner", "storage-class")]
    assert (len(server.uploads), sent) == (3, ["aws:kms", "ops", "STANDARD_IA"])
    assert server.uploads[1]["Content-MD5"]


class FakeAws:
    """Replaces botocore's transport. Only the hosts of `region` serve the bucket, and all others send `redirect`."""

    def __init__(self) -> None:
        self.region = "us-west-2"
        self.redirect = (301, "PermanentRedirect", {"x-amz-bucket-region": self.region})
        self.objects: dict[str, bytes] = {}

    def send(self, request) -> AWSResponse:
        url = urllib.parse.urlsplit(request.url)
        host = url.hostname.removeprefix("backups.")
        key = url.path.removeprefix("/backups")
        status, headers, body = 200, {}, b""
        if host.replace("s3.amazonaws", "s3.us-east-1.amazonaws") != f"s3.{self.region}.amazonaws.com":
            status, code, headers = self.redirect
            body = f"<Error><Code>{code}</Code></Error>".encode()
        elif request.method == "PUT":
            self.objects[key] = request.body.read()
        elif url.query:
            body = b"<ListBucketResult/>"
        else:
            body = self.objects[key]
        raw = HTTPResponse(io.BytesIO(b"" if request.method == "HEAD" else body), preload_content=False)
        return AWSResponse(request.url, status, {**headers, "content-length": str(len(body))}, raw)


@pytest.fixture
def aws(monkeypatch: pytest.MonkeyPatch) -> FakeAws:
    fake = FakeAws()
    monkeypatch.setattr(URLLib3Session, "send", fake.send)
    return fake


def upload_after_probe(access: s3_settings.Access) -> None:
    with s3.open_bucket(access, in_hook=True) as bucket:
        bucket.check_permissions("probe")
    with s3.open_bucket(access) as bucket:
        bucket.put("backup.tar", Path(__file__))


@pytest.mark.parametrize(
    "changes",
    [
        {"endpoint": ""},
        {"endpoint": "https://s3.amazonaws.com"},
        {"endpoint": "S3.amazonaws.com.:443/backups/"},
        {"endpoint": "https://backups.s3.amazonaws.com", "s3_uri_style": "host"},
        {"endpoint": "https://s3-external-1.amazonaws.com"},
        {"endpoint": "https://s3.amazonaws.com", "region": ""},
        {"endpoint": "https://s3.amazonaws.com", "region": "eu-west-1"},
    ],
    ids=str,
)
def test_the_global_aws_endpoint_reaches_a_bucket_in_another_region(aws: FakeAws, changes: dict[str, str]):
    upload_after_probe(parse(**{"region": aws.region} | changes))

    assert aws.objects["/backup.tar"] == Path(__file__).read_bytes()


def test_the_global_aws_endpoint_ignores_a_placeholder_region(aws: FakeAws):
    aws.region = "us-east-1"
    aws.redirect = (404, "NoSuchHost", {})

    upload_after_probe(parse(endpoint="https://s3.amazonaws.com", region="default"))

    assert "/backup.tar" in aws.objects


@pytest.mark.parametrize(
    ("endpoint", "redirect", "fact"),
    [
        ("s3.eu-west-1.amazonaws.com", (301, "PermanentRedirect", {"x-amz-bucket-region": "us-west-2"}), "us-west-2"),
        ("http://s3.amazonaws.com", (307, "TemporaryRedirect", {"x-amz-bucket-region": "us-west-2"}), "us-west-2"),
        (
            "s3.eu-west-1.amazonaws.com",
            (400, "IllegalLocationConstraintException", {"x-amz-bucket-region": "af-south-1"}),
            "af-south-1",
        ),
        ("http://s3.example.com", (301, "", {"location": "https://s3.example.com/backups"}), "https://s3.example.com"),
    ],
)
@pytest.mark.parametrize("operation", ["probe", "upload", "download"])
def test_any_other_redirect_names_the_region_or_the_target(aws: FakeAws, endpoint, redirect, fact, operation):
    if (operation, redirect[0]) == ("download", 400) and Version(s3transfer.__version__) < Version("0.19.5"):
        pytest.skip("an s3transfer older than the charm's may start with HEAD, whose response has no error code")
    aws.redirect = redirect
    operations = {
        "probe": lambda bucket: bucket.check_permissions("probe"),
        "upload": lambda bucket: bucket.put("backup.tar", Path(__file__)),
        "download": lambda bucket: bucket.get("backup.tar", len),
    }

    with (
        pytest.raises(Failure, match=with_facts(fact, "`endpoint`")),
        s3.open_bucket(parse(endpoint=endpoint)) as bucket,
    ):
        operations[operation](bucket)


@pytest.mark.parametrize("header", ["colour", "If-None-Match", "If-Match", "Content-MD5", "x-amz-checksum-sha256"])
def test_an_attribute_that_an_upload_cannot_have_is_refused_before_any_request(header: str):
    access = parse(endpoint="http://127.0.0.1:9", attributes=f"{header}=*")

    with pytest.raises(Failure, match=f"`attributes` contains {header.lower()}, .*: remove it"), s3.open_bucket(access):
        pass


def test_a_copy_in_an_archive_is_not_read_back_and_a_listing_has_all_pages():
    with s3.open_bucket(parse(storage_class="glacier")) as bucket, Stubber(bucket._client) as server:
        request = {"Bucket": "backups", "Prefix": "", "Delimiter": "/"}
        first = {"Contents": [{"Key": "a", "Size": 1}], "NextContinuationToken": "more"}
        second = {"Contents": [{"Key": "b", "Size": 2}]}
        server.add_response("put_object", {})
        server.add_response("list_objects_v2", first, request)
        server.add_response("list_objects_v2", second, request | {"ContinuationToken": "more"})

        bucket.put("a", Path(__file__))

        assert bucket.sizes() == {"a": 1, "b": 2}


def test_listing_and_download_report_corrupt_s3_settings(machine: Machine):
    paths.S3_ACCESS.parent.mkdir()
    paths.S3_ACCESS.write_text("{")

    assert "cannot be read" in run(machine, "list-backups")["s3-problem"]
    with pytest.raises(testing.ActionFailed, match=with_facts("could not be downloaded", "cannot be read")):
        run(machine, "restore-backup", file="20261221T033000Z-4f1c9a2e-1.tar")
    assert not list(paths.BACKUPS.glob("*.tar"))


def test_the_repr_of_the_settings_has_no_key():
    assert not [key for key in KEYS.values() if key in repr(parse())]


@pytest.mark.long
def test_backup_is_uploaded_through_tls_proxy_fetched_and_expired(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    machine.controllerd.serve()

    with s3_server.running(tmp_path) as server, s3_server.serving(s3_server.Tunnel) as proxy, machine.controllerd:
        bag, proxy.tunnels = {**server, "bucket": "backups", "path": "/prod/"}, 0
        monkeypatch.setenv("JUJU_CHARM_HTTPS_PROXY", proxy.url)
        assert "NoSuchBucket" in offer(machine, bag)
        with s3.open_bucket(parse(**bag)) as bucket:
            bucket._client.create_bucket(Bucket="backups")
            monkeypatch.delenv("JUJU_CHARM_HTTPS_PROXY")  # As for the timer.
            before, made = proxy.tunnels, run(machine, "create-backup")
            file = Path(made["file"])
            assert made["s3"] == f"s3://backups/prod/{file.name}"
            assert proxy.tunnels > before

            file.unlink()  # As on another unit.
            assert run(machine, "list-backups")["backups"] == f"{file.name}  6 bytes  S3"
            assert run(machine, "restore-backup", file=file.name)["would-do"].endswith(str(file))
            assert file.read_text() == "saved\n"

            old = names.new(datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC), "u-1", "control/0", scheduled=True)
            (tmp_path / "large").write_bytes(os.urandom(6 << 20))
            monkeypatch.setattr(
                s3, "_TRANSFER", TransferConfig(multipart_threshold=1 << 20, multipart_chunksize=5 << 20)
            )
            bucket.put(old, tmp_path / "large")
            bucket._client.create_multipart_upload(Bucket="backups", Key=f"prod/{old}")
            assert scheduled.main("control/0", 1) == 0
            kept = bucket.sizes()
            assert (len(kept), old in kept, file.name in kept) == (2, False, True)
            assert "Uploads" not in bucket._client.list_multipart_uploads(Bucket="backups")

        problem = offer(machine, {**bag, "secret-key": "wrong"})
        assert "SignatureDoesNotMatch" in problem
        assert server["access-key"] not in problem
