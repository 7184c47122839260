"""Downloads Debian 13 packages through this machine's mirror, without changing the machine's own package lists."""

import subprocess

RELEASE = "trixie"
KEY = "/usr/share/keyrings/debian-archive-keyring.gpg"


def download(package, folder, *, source=False):
    """Put the files of a binary package, or of a source package, into `folder`."""
    targets = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Identifier: Packages", "Label: Debian"]
    archives = subprocess.run(targets, check=True, capture_output=True, text=True).stdout.split()
    assert archives, f"apt knows no archive of Debian: unpack {package} below build/conformance"
    kind = "deb-src" if source else "deb"
    (folder / "sources.list").write_text(f"{kind} [signed-by={KEY}] {archives[0]} {RELEASE} main\n")
    places = {"Etc::SourceList": "sources.list", "Etc::SourceParts": "parts", "State::Lists": "lists", "Cache": ""}
    for name in ("parts", "lists"):
        (folder / name).mkdir()
    apt = ["apt-get", "-qq", "-oAcquire::Languages=none", *(f"-oDir::{k}={folder / v}" for k, v in places.items())]
    for words in (["update"], ["source", "--download-only", package] if source else ["download", package]):
        subprocess.run([*apt, *words], cwd=folder, check=True)
