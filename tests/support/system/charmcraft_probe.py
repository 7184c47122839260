"""Asks charmcraft's own code about a project, and prints the response as JSON.

This program runs in build/charmcraft, on the distribution's Python, so it imports nothing of ours and supports 3.11.
"""

import json
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import yaml
from charmcraft import dispatch, preprocess, utils
from charmcraft.models.metadata import CharmMetadataLegacy
from charmcraft.models.project import CharmcraftProject, PlatformCharm
from craft_parts.executor.filesets import Fileset, migratable_filesets


def load_project(root: Path) -> PlatformCharm:
    """Combine and validate the project's files. Unknown keys are rejected."""
    description = yaml.safe_load((root / "charmcraft.yaml").read_text())
    preprocess.add_default_parts(description)
    preprocess.add_metadata(root, description)
    preprocess.add_config(root, description)
    preprocess.add_actions(root, description)
    project = CharmcraftProject.unmarshal(description)
    assert isinstance(project, PlatformCharm)
    return project


def prime(project: PlatformCharm, root: Path, work_dir: Path) -> None:
    """Fill `work_dir`/prime with the charm's files, without the packages and libraries that charmcraft would build."""
    prime_dir = work_dir / "prime"
    for name in ("ha-controller", "documents"):
        part = project.parts[name]
        source = work_dir / name
        source.mkdir(parents=True)
        if part["plugin"] == "dump":
            shutil.copytree(root, source, dirs_exist_ok=True)
        else:
            for command in utils.get_charm_copy_commands(root, source):
                subprocess.run(shlex.split(command), check=True)
        chosen = [migratable_filesets(Fileset(part.get(s, ["*"])), source, "default")[0] for s in ("stage", "prime")]
        for file in chosen[0] & chosen[1]:
            (prime_dir / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source / file, prime_dir / file)
    (prime_dir / "dispatch").write_text(dispatch.DISPATCH_SCRIPT_TEMPLATE.format(entrypoint="src/charm.py"))
    for name in ("metadata.yaml", "config.yaml", "actions.yaml"):
        shutil.copy(root / name, prime_dir)


def main(root: Path, work_dir: Path) -> None:
    project = load_project(root)
    metadata = CharmMetadataLegacy.unmarshal(yaml.safe_load((root / "metadata.yaml").read_text()))
    prime(project, root, work_dir)
    print(json.dumps({"project": project.model_dump(mode="json"), "peers": metadata.peers}))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
