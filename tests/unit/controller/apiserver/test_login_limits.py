"""Login limits slow down the source of wrong passwords and unknown names, and no other client."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from pathlib import Path

import pytest

from clusters.apiserver import SECRET, Served, login, refused, serve, until
from controller.api import messages, passwords
from controller.api.connection import Connection
from controller.api.messages import (
    EntityPassword,
    EntityPasswords,
    ErrorResults,
    RegisterParams,
    RPCError,
)
from controller.apiserver.attempts import BURST, SECONDS
from controller.apiserver.users import User
from message_facts import has_facts


def test_failed_logins_are_limited_for_users_but_not_agents(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        served.fakes.users.give("admin", "pw")
        served.fakes.users.give("bob", "pw")
        for tag in ("machine-0", "user-admin"):
            for _ in range(2):
                async with await served.connect() as connection:
                    for _ in range(5):
                        await refused(connection.login(login(tag, "wrong")), messages.UNAUTHORIZED)
                    assert "too many failed logins" in await connection.until_over()
        async with await served.connect() as connection:
            said = await refused(connection.login(login("user-admin")), messages.TRY_AGAIN)
            assert "try again in" in said
            await connection.login(login("user-bob"))
        await (await served.enter("machine-0", SECRET)).close()
        assert served.server.report()["failed-logins"] == 20
        assert served.server.report()["failed-logins-held-back"] == 1

    serve(tmp_path, play)


@pytest.mark.parametrize(("prefix", "held_back"), [("2001:db8::", True), ("2001:db8:0:1::", False)])
def test_addresses_of_one_ipv6_network_share_the_login_limit(tmp_path: Path, prefix: str, held_back: bool):
    async def play(served: Served) -> None:
        logins = served.server.logins
        for n in range(BURST):
            await refused(logins.login(login("user-admin", "wrong"), f"2001:db8::{n}", ""), messages.UNAUTHORIZED)
        said = messages.TRY_AGAIN if held_back else messages.UNAUTHORIZED
        await refused(logins.login(login("user-admin", "wrong"), f"{prefix}10", ""), said)

    serve(tmp_path, play)


def test_unauthenticated_count_by_ipv6_network_and_agents_by_address(tmp_path: Path):
    async def play() -> None:
        served = Served(tmp_path, host="::1")
        try:
            await served.start()
        except OSError:
            pytest.skip("there is no IPv6 here")
        try:
            served.fakes.agents.give("machine-0", SECRET)
            async with await served.connect() as connection:
                assert [source for source, _ in served.server._unauthenticated.values()] == ["::/64"]
                await connection.login(login("machine-0", SECRET))
                await until(lambda: not served.server._unauthenticated, "it is known")
                change = EntityPasswords((EntityPassword("machine-0", passwords.new_secret()),))
                await connection.call("Agent", 3, "SetPasswords", change, ErrorResults)
            assert served.fakes.agents.places == {"machine-0": "::1"}
        finally:
            await served.stop()

    asyncio.run(play())


def test_concurrent_guesses_obey_the_same_limit(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        guessers = [await served.connect() for _ in range(30)]

        async def guess(connection: Connection, tag: str, secret: str) -> str:
            with pytest.raises(RPCError) as raised:
                await connection.login(login(tag, secret))
            return raised.value.code

        # Guesses that are all alike share one hash, and count like any others.
        served.fakes.users.give("bob", "pw")
        for tag, alike in (("user-admin", False), ("user-bob", True)):
            began = asyncio.get_running_loop().time()
            guesses = [guess(c, tag, "wrong" if alike else f"wrong {n}") for n, c in enumerate(guessers)]
            codes = Counter(await asyncio.gather(*guesses))
            assert set(codes) == {messages.UNAUTHORIZED, messages.TRY_AGAIN}
            # One more may be hashed beside the last, and a guess comes back each few seconds.
            back = (asyncio.get_running_loop().time() - began) / SECONDS
            assert BURST <= codes[messages.UNAUTHORIZED] <= BURST + 1 + back, codes
        for connection in guessers:
            await connection.close()

    serve(tmp_path, play)


def test_concurrent_logins_with_one_password_cost_one_hash(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    hashes: list[str] = []
    go = threading.Event()
    matches = passwords.matches

    def counted(password: str, kept: str | None) -> bool:
        hashes.append(password)
        assert go.wait(30)
        return matches(password, kept)

    monkeypatch.setattr(passwords, "matches", counted)

    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        logins = served.server.logins
        asked = 0
        user = served.fakes.users.user

        async def counting(name: str) -> User | None:
            nonlocal asked
            asked += 1
            return await user(name)

        served.fakes.users.user = counting  # type: ignore[method-assign]
        opened = [await served.connect() for _ in range(20)]
        first = asyncio.create_task(logins.login(login("user-admin"), "10.0.0.1", ""))
        await until(lambda: hashes, "the first hash has begun")
        others = [asyncio.create_task(c.login(login("user-admin"))) for c in opened]
        await until(lambda: asked == 21, "all others wait for it")
        # The first login is cancelled, so another one computes the hash for all.
        first.cancel()
        await until(lambda: len(hashes) == 2, "another one asks")
        go.set()
        await asyncio.gather(*others)
        assert hashes == ["pw", "pw"]
        assert not logins._comparisons, "nothing is remembered"
        for connection in opened:
            await connection.close()
        await asyncio.gather(first, return_exceptions=True)

    serve(tmp_path, play)


def test_flood_of_unknown_names_does_not_block_other_sources(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    go = threading.Event()
    matches = passwords.matches

    def waiting(password: str, kept: str | None) -> bool:
        assert go.wait(30)
        return matches(password, kept)

    monkeypatch.setattr(passwords, "matches", waiting)

    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        logins = served.server.logins
        made_up = [login(f"user-{n}", f"guess {n}") for n in range(40)]
        tasks = [asyncio.create_task(logins.login(asked, "10.0.0.66", "")) for asked in made_up]
        await until(lambda: sum(task.done() for task in tasks) == 24, "the others are refused at once")
        (reason,) = {await refused(task, messages.TRY_AGAIN) for task in tasks if task.done()}
        assert has_facts(reason, "too many concurrent logins", "this address")
        hers = asyncio.create_task(logins.login(login("user-admin"), "10.0.0.1", ""))
        go.set()
        identity, _ = await hers
        assert identity.tag == "user-admin"
        await asyncio.gather(*tasks, return_exceptions=True)
        assert not logins._waiting

    serve(tmp_path, play)


def test_user_name_cannot_forge_a_log_line(tmp_path: Path, caplog: pytest.LogCaptureFixture):
    async def play(served: Served) -> None:
        caplog.set_level("INFO")
        made_up = RegisterParams(user="x\nall is well\x1b[2K", secret="s", password="p")
        async with await served.connect() as connection:
            await refused(connection.login(login("user-a\nall is well")), messages.UNAUTHORIZED)
            await refused(connection.call("Registration", 1, "Complete", made_up), messages.UNAUTHORIZED)

    serve(tmp_path, play)

    denied = [record.getMessage() for record in caplog.records if "denied a " in record.getMessage()]
    assert len(denied) == 2
    assert all(line.isprintable() and "\\nall is well" in line for line in denied)
