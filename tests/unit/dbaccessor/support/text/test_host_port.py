"""An address is a host name or an IP address, with or without a port, and has one canonical form."""

import pytest

from dbaccessor.support.text import host_port


@pytest.mark.parametrize(
    ("text", "host", "port", "stored"),
    [
        ("10.0.0.1", "10.0.0.1", None, "10.0.0.1"),
        ("10.0.0.1:9000", "10.0.0.1", 9000, "10.0.0.1:9000"),
        ("FD00:0::1", "fd00::1", None, "fd00::1"),
        ("[fd00::1]", "fd00::1", None, "fd00::1"),
        ("[fd00::1]:9000", "fd00::1", 9000, "[fd00::1]:9000"),
        ("DB-0.db.svc.:1", "db-0.db.svc.", 1, "db-0.db.svc.:1"),
        ("shop_db_1", "shop_db_1", None, "shop_db_1"),
        ("3f2a9c81d0e4", "3f2a9c81d0e4", None, "3f2a9c81d0e4"),
    ],
)
def test_parse_accepts_names_addresses_and_ports(text, host, port, stored):
    place = host_port.parse(text)

    assert (place.host, place.port, str(place)) == (host, port, stored)
    assert host_port.parse(stored) == place


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            ":1",
            "db:",
            "db:0",
            "db:65536",
            "db:x",
            "a b",
            "a..b",
            "-a",
            "tcp://db",
            "[db]:1",
            "[::g]",
            "dü",
            "db\n",
        ),
        *("10.0.0.256", "127.1", "0x7f000001", "a" * 64, "a." * 127 + "a"),
    ],
)
def test_parse_rejects_invalid_addresses(text):
    with pytest.raises(host_port.BadAddress, match="HOST:PORT"):
        host_port.parse(text)
