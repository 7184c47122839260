"""`Listening`: whether a controller knows that the others cannot reach it."""

import asyncio

import pytest

from dbaccessor.conf import ControllerConf
from dbaccessor.member.proxy import transport
from dbaccessor.member.proxy.listening import Listening
from message_facts import has_facts


@pytest.mark.parametrize(("address", "lost"), [("127.0.0.1", False), ("192.0.2.1", True)])
def test_a_controller_whose_address_is_gone_knows_that_it_is_unreachable(address, lost):
    """It could still call its peers, and would blame them for their silence."""
    conf = ControllerConf(controller_id="0", generation=1, db_bind_addresses={"0": address}, tls="off")
    dialer, proxy, _ = transport.create(on_request=None, on_hello=None, on_answer=None)
    listening = Listening(dialer, proxy)

    async def listen():
        proxy.start()
        proxy.listening = (address, conf.dqlite_port)
        await listening.listen(conf)
        await proxy.stop()

    asyncio.run(listen())

    assert listening.unreachable is lost
    if lost:
        assert has_facts(str(listening.problem), address, "not on this machine")
    else:
        assert listening.problem is None
