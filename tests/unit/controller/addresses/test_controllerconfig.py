"""The settings of the controllers, when many workers read them."""

import asyncio
from types import SimpleNamespace

from controller.addresses.controllerconfig import LOCAL_PROVIDER, ControllerConfig


def test_hundreds_of_workers_share_one_read_and_a_later_worker_sees_a_change():
    class Database:
        reads, url = 0, "http://old"

        async def run(self, body, *, read_only):
            self.reads += 1
            return SimpleNamespace(rows=[(LOCAL_PROVIDER, self.url)])

    async def story():
        database = Database()
        config = ControllerConfig(database)

        answers = await asyncio.gather(*(config.all() for _ in range(300)))
        assert ({answer[LOCAL_PROVIDER] for answer in answers}, database.reads) == ({"http://old"}, 1)

        database.url = "http://new"
        assert (await config.all())[LOCAL_PROVIDER] == "http://new"

    asyncio.run(story())
