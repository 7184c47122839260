"""The Terraform module stays in sync with the charm."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[3]
MODULE = ROOT / "terraform"


@pytest.mark.parametrize("kind", ["provides", "requires"])
def test_the_outputs_name_all_endpoints_of_the_charm(kind: str):
    output = re.search(rf'output "{kind}" {{.*?value = {{(.*?)}}', (MODULE / "outputs.tf").read_text(), re.DOTALL)
    assert output is not None

    named = dict(re.findall(r'(\w+)\s*= "([^"]+)"', output[1]))

    endpoints = yaml.safe_load((ROOT / "metadata.yaml").read_text())[kind]
    assert named == {name.replace("-", "_"): name for name in endpoints}, "change terraform/outputs.tf"


def test_the_charm_and_its_base_are_those_of_charmcraft():
    described = yaml.safe_load((ROOT / "charmcraft.yaml").read_text())
    metadata = yaml.safe_load((ROOT / "metadata.yaml").read_text())

    assert f'name     = "{metadata["name"]}"' in (MODULE / "main.tf").read_text()
    base = min(described["platforms"]).partition(":")[0]
    assert f'default     = "{base}"' in (MODULE / "variables.tf").read_text()


def test_the_readme_lists_every_variable_and_output():
    readme = (MODULE / "README.md").read_text()
    named = re.findall(
        r'^(?:variable|output) "(\w+)"', "".join(f.read_text() for f in MODULE.glob("*.tf")), re.MULTILINE
    )

    assert len(named) > 10
    assert [name for name in named if f"`{name}`" not in readme] == []


def test_the_module_refuses_every_plan_that_replaces_the_application():
    """terraform/tests checks the variables with Terraform itself. Its mock of the provider never replaces anything."""
    code = re.sub(r"#.*", "", (MODULE / "main.tf").read_text())

    resources = re.findall(r'^resource "(\w+)"', code, re.MULTILINE)
    assert [kind for kind in resources if kind != "terraform_data"] == ["juju_application"]
    assert re.search(r"lifecycle {\s+prevent_destroy = true\s", code)
