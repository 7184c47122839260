"""Certificates as people paste them."""

import pytest

from controller.domain.providers import local
from dbaccessor.network.tls import cert_files, signing
from dbaccessor.support.text import pem
from samples.certificate_authority import TestAuthority

FORMS = {
    "a comment": lambda text: f"# Autorité\n\n{text}",
    "a byte order mark": lambda text: f"\ufeff{text}",
    "one line": lambda text: text.replace("\n", " "),
    "from JSON": lambda text: text.replace("\n", "\\n"),
    "quoted in a mail": lambda text: text.replace("\n", "\r\n> "),
    "indented, with blank lines": lambda text: text.replace("\n", "\n\n    "),
}


@pytest.fixture(scope="module")
def clean(tmp_path_factory):
    folder = tmp_path_factory.mktemp("pem") / "tls"
    TestAuthority().write(folder, "0")
    return signing.pem(signing.certificates((folder / cert_files.CA).read_bytes())[0])


@pytest.mark.parametrize("form", FORMS)
def test_each_form_gives_the_clean_text(clean, form):
    assert pem.clean(FORMS[form](clean * 2)) == clean * 2
    assert len(local.parse_ca(FORMS[form](clean)).get_ca_certs()) == 1


def test_torn_second_certificate_raises_value_error(clean):
    with pytest.raises(ValueError):
        local.parse_ca(clean + clean[:200])
