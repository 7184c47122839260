"""Obtains a pinned source: from a given file, the cache, the sdist, a Debian mirror, or its makers, in this order."""

from __future__ import annotations

import contextlib
import http.client
import os
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from engine import sources
from engine.errors import BuildError, Unavailable
from engine.sources import Files, Source

# Only an sdist has this folder.
BUNDLED = Path(__file__).with_name("archives")

_APT_HELPER = Path("/usr/lib/apt/apt-helper")
_SILENCE_SECONDS = 30
_DOWNLOAD_SECONDS = 600


def obtain_all(
    wanted: Iterable[Source], cache: Path, fallbacks: Mapping[Source, Source] | None = None
) -> dict[Source, Files]:
    """Return the verified files of each source, or of its entry in `fallbacks` if no server has it.

    Raises as `obtain` does, but names every source that is missing.
    """
    files = {}
    missing = []
    for source in wanted:
        try:
            files[source] = obtain(source, cache)
        except Unavailable as reason:
            if fallbacks and (fallback := fallbacks.get(source)):
                with contextlib.suppress(Unavailable):
                    files[fallback] = obtain(fallback, cache)
                    continue
            missing.append(str(reason))
    if missing:
        raise Unavailable("; ".join(missing))
    return files


def obtain(source: Source, cache: Path) -> Files:
    """Return the verified files. Raises BuildError if a given file is wrong, and Unavailable if no server has them."""
    kept = cache / source.archive_name
    if given := os.environ.get(source.variable):
        if not Path(given).expanduser().is_file():
            raise BuildError(
                f"{source.variable}={given} is not a file: use an absolute path,"
                " because pip builds in another directory"
            )
        try:
            archive = Path(given).expanduser().read_bytes()
            files = sources.verified_files(source, archive)
        except (OSError, BuildError) as error:
            raise BuildError(
                f"{source.variable}={given} is not the source of {source} ({error}):"
                f" set it to a copy of {source.upstream_url}"
            ) from error
    else:
        with contextlib.suppress(OSError, BuildError):
            return sources.verified_files(source, kept.read_bytes())
        archive, files = _read_bundled(source) or _download(source)
    kept.write_bytes(archive)
    return files


def _read_bundled(source: Source) -> tuple[bytes, Files] | None:
    file = BUNDLED / source.archive_name
    if not file.exists():
        return None
    archive = file.read_bytes()
    try:
        return archive, sources.verified_files(source, archive)
    except BuildError as error:
        raise BuildError(f"{file} is not the source of {source} ({error}): download the sdist again") from error


def _download(source: Source) -> tuple[bytes, Files]:
    servers: dict[str, Callable[[str], bytes]] = {
        mirror + source.debian_path: _read_with_apt for mirror in debian_mirrors()
    }
    servers[source.upstream_url] = _read_with_urllib
    problem = None
    for url, read in servers.items():
        try:
            archive = read(url)
            return archive, sources.verified_files(source, archive)
        except (OSError, http.client.HTTPException, subprocess.SubprocessError, BuildError) as error:
            problem = error
    # The message names no mirror, because its address may contain a password.
    raise Unavailable(
        f"the source of {source} could not be downloaded from this machine's Debian mirrors or from"
        f" {source.upstream_url} ({problem}); set {source.variable} to a local copy"
    )


def debian_mirrors() -> list[str]:
    """Return the mirrors that apt uses. A closed network usually permits them, but they drop old versions."""

    def ask(*words: str) -> list[str]:
        command = ["apt-get", "indextargets", "--format", "$(REPO_URI)", *words]
        return sorted(set(subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()))

    if not _APT_HELPER.exists():
        return []
    # Container images come without package lists, and then apt knows no labels.
    return ask("Label: Debian") or [
        uri for uri in ask("--no-release-info") if uri.endswith(("/debian/", "/debian.list/"))
    ]


def _read_with_apt(url: str) -> bytes:
    """apt knows the proxy and the credentials for its mirrors, and schemes such as `mirror+file:`."""
    with tempfile.TemporaryDirectory() as folder:
        target = Path(folder, "archive")
        options = ["-oAcquire::Retries=1", f"-oAcquire::http::Timeout={_SILENCE_SECONDS}"]
        command = [str(_APT_HELPER), *options, "download-file", url, str(target)]
        subprocess.run(command, capture_output=True, check=True, timeout=_DOWNLOAD_SECONDS)
        return target.read_bytes()


def _read_with_urllib(url: str) -> bytes:
    deadline = time.monotonic() + _DOWNLOAD_SECONDS
    archive = bytearray()
    with urllib.request.urlopen(url, timeout=_SILENCE_SECONDS) as response:
        while chunk := response.read1():
            archive += chunk
            if time.monotonic() > deadline:
                raise TimeoutError(f"the download timed out after {_DOWNLOAD_SECONDS} s")
    return bytes(archive)
