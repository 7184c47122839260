"""`authority`: its certificates are accepted, even during a rotation, and its errors include a remedy."""

from __future__ import annotations

import datetime
import ssl
import subprocess
import tempfile
from pathlib import Path

import pytest

from dbaccessor import authority
from dbaccessor.authority import NotDone
from dbaccessor.network.tls import cert_files, signing
from dbaccessor.network.tls.client_limits import ClientLimits
from dbaccessor.network.tls.tls_contexts import Keyring, Peer
from message_facts import has_facts, with_facts
from samples.certificate_authority import run_handshake
from system import preloaded

YEAR = datetime.timedelta(days=365)


@pytest.fixture
def own(tmp_path: Path) -> Path:
    authority.found(tmp_path / "ca")
    return tmp_path / "ca"


def keyring(own: Path, controller_id: str) -> Keyring:
    authority.sign(own, controller_id, own.parent / controller_id)
    return Keyring(own.parent / controller_id / cert_files.DIRECTORY, controller_id)


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_members_and_clients_recognise_each_other(own: Path, tmp_path: Path):
    zero, one = (keyring(own, i).current() for i in ("0", "1"))
    authority.sign_client(own, tmp_path / "reports")
    client = Keyring(tmp_path / "reports").current()

    assert run_handshake(zero, one) == (Peer("1"), Peer("0"))
    assert run_handshake(client, one) == (Peer("1"), Peer(""))


@pytest.mark.parametrize("options", [[], ["--read-only"]])
def test_a_member_learns_the_limits_of_a_client(own: Path, tmp_path: Path, capsys, options):
    limits = ClientLimits("shop", is_read_only=bool(options))

    for _ in ("issue", "renew"):
        assert authority.main(["client", str(own), str(tmp_path / "reports"), "--database", "shop", *options]) == 0

    client = Keyring(tmp_path / "reports")
    assert run_handshake(client.current(), keyring(own, "0").current()) == (Peer("0"), Peer("", access=limits))
    assert client.limits == limits
    assert str(limits) in capsys.readouterr().out


@pytest.mark.parametrize(
    ("database", "fact"),
    [(None, "--database"), ("controller", "internal"), ("", "not a valid"), ("A:b", "not a valid")],
)
def test_a_limited_certificate_needs_a_valid_database(own: Path, tmp_path: Path, database, fact):
    with pytest.raises(NotDone, match=fact):
        authority.sign_client(own, tmp_path / "reports", database=database, read_only=True)

    assert not (tmp_path / "reports").exists()


@pytest.mark.parametrize(
    ("old", "new", "remedy"),
    [
        ({"database": "shop", "read_only": True}, {}, "--database shop --read-only"),
        ({"database": "shop", "read_only": True}, {"database": "shop"}, "--database shop --read-only"),
        ({}, {"database": "shop"}, "without --database"),
    ],
)
def test_a_renewal_never_changes_the_limits(own: Path, tmp_path: Path, old, new, remedy):
    authority.sign_client(own, tmp_path / "reports", **old)
    before = contents(tmp_path / "reports")

    with pytest.raises(NotDone, match=with_facts(remedy, "new directory")):
        authority.sign_client(own, tmp_path / "reports", **new)

    assert contents(tmp_path / "reports") == before


def test_files_and_directories_are_accessible_only_to_their_owner(own: Path):
    authority.sign(own, "0", own.parent / "0")

    folder = own.parent / "0" / cert_files.DIRECTORY
    assert {path.stat().st_mode & 0o777 for path in (own / authority.FILE_NAME, *folder.iterdir())} == {0o600}
    assert {path.stat().st_mode & 0o777 for path in (own, folder, folder.parent)} == {0o700}
    assert contents(folder).keys() == set(cert_files.FILES)


def test_renewing_keeps_the_key_and_lasts_a_year_from_then(own: Path, monkeypatch: pytest.MonkeyPatch):
    folder = own.parent / "0" / cert_files.DIRECTORY
    now = datetime.datetime.now(datetime.UTC)
    first, before = authority.sign(own, "0", own.parent / "0"), contents(folder)
    monkeypatch.setattr(authority, "_now", lambda: now + YEAR / 2)

    second, after = authority.sign(own, "0", own.parent / "0"), contents(folder)

    assert second - first > YEAR / 2 - datetime.timedelta(days=1)
    assert {name for name in after if after[name] != before[name]} == {cert_files.CERTIFICATE}


def test_old_and_new_certificates_work_together_until_retire(own: Path):
    zero, one, lost = (keyring(own, i) for i in ("0", "1", "2"))
    stale = lost.current()

    authority.rotate(own)
    authority.sign(own, "0", own.parent / "0")
    assert run_handshake(zero.current(), one.current()) == (Peer("1"), Peer("0"))
    authority.sign(own, "1", own.parent / "1")
    assert run_handshake(zero.current(), one.current()) == (Peer("1"), Peer("0"))
    assert run_handshake(stale, one.current()) == (Peer("1"), Peer("2"))

    authority.retire(own)
    before = (own / authority.FILE_NAME).read_bytes()
    authority.retire(own)
    assert (own / authority.FILE_NAME).read_bytes() == before
    for i in ("0", "1"):
        authority.sign(own, i, own.parent / i)
    assert run_handshake(zero.current(), one.current()) == (Peer("1"), Peer("0"))
    assert run_handshake(stale, one.current()) == (Peer("1"), Peer("2", retired=True))


def test_certificate_of_another_authority_is_refused(own: Path, tmp_path: Path):
    authority.found(tmp_path / "other" / "ca")

    with pytest.raises(ssl.SSLCertVerificationError):
        run_handshake(keyring(own, "0").current(), keyring(tmp_path / "other" / "ca", "1").current())


def test_sign_is_refused_if_the_clock_is_behind(own: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(authority, "_now", lambda: datetime.datetime.now(datetime.UTC) - YEAR)

    with pytest.raises(NotDone, match="before the authority was created"):
        authority.sign(own, "0", own.parent / "0")
    assert contents(own.parent / "0" / cert_files.DIRECTORY) == {}


@pytest.mark.parametrize(
    "key", [b"not a key", b"\xff\xfe", signing.new_key().encode()[:80]], ids=["words", "bytes", "torn"]
)
def test_invalid_key_is_kept_and_not_quoted(own: Path, key: bytes):
    (folder := own.parent / "0" / cert_files.DIRECTORY).mkdir(parents=True)
    (folder / cert_files.KEY).write_bytes(key)

    with pytest.raises(NotDone, match=with_facts("does not contain a usable key", "move the file")) as refused:
        authority.sign(own, "0", own.parent / "0")

    assert contents(folder) == {cert_files.KEY: key}
    assert "not a key" not in str(refused.value)


def test_the_command_says_what_it_did_and_what_to_do_next(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    ca, state = str(tmp_path / "ca"), str(tmp_path / "0")

    done = [authority.main(a) for a in (["found", ca], ["sign", ca, "0", state], ["rotate", ca], ["retire", ca])]

    assert done == [0, 0, 0, 0]
    found, signed, rotated, retired = capsys.readouterr().out.splitlines()
    assert "now contains the certificate authority" in found
    assert f"{state}/tls is valid for controller 0 until 20" in signed
    assert "then retire the old one" in rotated
    assert "sign again" in retired


@pytest.mark.parametrize(
    ("arguments", "facts"),
    [
        (["found", "ca"], ["ca", "already"]),
        (["sign", "ca", "", "0"], ["id", "empty"]),
        (["sign", "none", "0", "0"], ["none", "not contain a certificate authority", "`found`"]),
        (["rotate", "none"], ["none", "not contain a certificate authority", "`found`"]),
        (["retire", "damaged"], ["damaged/authority.json", "damaged", "restore"]),
        (["retire", "newer"], ["newer/authority.json", "schema 2", 1, "newer version"]),
        (["sign", "ca", "0", "a-file"], ["a-file", "File exists"]),
    ],
)
def test_failed_command_exits_with_one_and_the_reason(
    own: Path,
    arguments: list[str],
    facts: list[object],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
):
    monkeypatch.chdir(own.parent)
    text = (own / authority.FILE_NAME).read_text()
    for name, content in (("damaged", text[:50]), ("newer", text.replace('"schema":1', '"schema":2'))):
        Path(name).mkdir()
        (Path(name) / authority.FILE_NAME).write_text(content)
    Path("a-file").touch()

    assert authority.main(arguments) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert has_facts(line, *facts)
    assert (own / authority.FILE_NAME).read_text() == text


def test_runs_as_a_module_and_exits_with_two_for_bad_usage(tmp_path: Path):
    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        return preloaded.Run("dbaccessor.authority", arguments, preloaded.environment()).end(30)

    ca = str(tmp_path / "ca")
    assert run("found", ca).returncode == 0
    assert run("sign", ca).returncode == 2
    assert run("sign", ca, "0", str(tmp_path / "0")).returncode == 0
    assert "sign" in run("--help").stdout


@pytest.mark.parametrize(
    ("directory_mode", "mode", "is_refused"),
    [(0o755, 0o644, True), (0o711, 0o602, True), (0o755, 0o440, False), (0o755, 0o400, False), (0o700, 0o644, False)],
    ids=["copied", "writable", "Kubernetes or systemd", "Compose", "in a private directory"],
)
def test_authority_that_every_user_can_access_is_refused(tmp_path, directory_mode, mode, is_refused):
    with tempfile.TemporaryDirectory(dir="/tmp") as name:  # Other users cannot enter `tmp_path`.
        authority.found(name)
        file = Path(name, authority.FILE_NAME)
        file.chmod(mode)
        file.parent.chmod(directory_mode)
        (link := tmp_path / "my link").symlink_to(file)

        if is_refused:
            with pytest.raises(authority.NotDone, match=with_facts("every user", f"chmod o= '{link}'")):
                authority.sign(link, "0", tmp_path / "member")
        else:
            authority.sign(link, "0", tmp_path / "member")

    assert (tmp_path / "member").exists() is not is_refused
