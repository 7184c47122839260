"""Gives a remote client what the charm gives a related application: a credential that opens one database."""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from dbaccessor.network.tls import cert_files, grants, signing
from dbaccessor.support import files

_MAX_CONNECTIONS: Final = 128


def issue(folder: Path, members: Mapping[str, Path], databases: Sequence[str]) -> None:
    """Write a client directory under `folder` for each database, and install its grant on every member.

    `members` maps each member's address to its directory.
    """
    tls_folders = [directory / cert_files.DIRECTORY for directory in members.values()]
    cluster_authority = (tls_folders[0] / cert_files.CA).read_text()
    issued_grants = []
    for database in databases:
        credential = signing.new_application_credential(datetime.datetime.now(datetime.UTC))
        contents = {
            cert_files.CA: cluster_authority + credential.authority,
            cert_files.CERTIFICATE: credential.certificate,
            cert_files.KEY: credential.key,
            "members": ",".join(members),
        }
        (folder / database).mkdir(parents=True)
        for name, content in contents.items():
            files.replace(folder / database / name, content.encode())
        issued_grants.append(
            grants.Grant(database, credential.authority, max_mib=grants.MAX_MIB, max_connections=_MAX_CONNECTIONS)
        )
    for tls in tls_folders:
        files.replace(tls / grants.FILE_NAME, grants.render(issued_grants))
