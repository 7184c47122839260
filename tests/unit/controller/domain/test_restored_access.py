"""Which logins survive the replacement of a cluster's data, compared with a record of every revocation."""

import copy
import datetime
import itertools
import random

import pytest

from controller.domain import restored_access
from controller.domain.restored_access import Kept, Logins


class Copy:
    """One copy of a cluster's data. `revoked` has every login that it has ever revoked."""

    def __init__(self):
        self.users, self.events, self.revoked = {}, [[0, "first", "2027-01-01T00:00:00.000Z"]], set()
        self.config = []

    def change(self, rng, tick):
        time = datetime.datetime(2027, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(seconds=tick)
        before = self.working(self.users.values())
        name = rng.choice("abcd")
        if name not in self.users:
            self.users[name] = [name, name, rng.choice(("login", "superuser")), f"hash {tick}", f"{time:%FT%TZ}", 0]
        elif (choice := rng.randrange(3)) == 0:
            del self.users[name]
        elif choice == 1:
            self.users[name][3] = f"hash {tick}"
        else:
            self.users[name][5] = 1
        self.revoked |= before - self.working(self.users.values())
        self.events.append([len(self.events), f"event {tick}", f"{time:%FT%T}.000Z"])

    @staticmethod
    def working(rows):
        return {(name, password) for name, _, _, password, _, disabled in rows if password and not disabled}

    def logins(self):
        tables = {"api_user": list(self.users.values()), "api_registration": [], "controller_event": self.events}
        return Logins(tables | {"model": [["uuid", "controller", "alive"]], "controller_config": self.config}, {})


def restored(saved, update):
    """Return a copy of `saved` after the update."""
    result = copy.deepcopy(saved)
    for _, sql, params in update.statements:
        if sql == "DELETE FROM api_user":
            result.users = {}
        elif sql.startswith("INSERT INTO api_user"):
            result.users[params[0]] = list(params)
        elif "controller_config" in sql:
            result.config = [list(params)] if sql.startswith("INSERT") else []
    return result


def working_after(update, saved):
    return Copy.working(restored(saved, update).users.values())


@pytest.mark.parametrize("is_standby_changed", [False, True])
def test_a_standby_follows_its_backups_and_keeps_its_own_revocations(is_standby_changed):
    for seed in range(300):
        rng = random.Random(seed)
        ticks = itertools.count(1)
        production, standby, revoked = Copy(), None, set()
        for _ in range(5):
            for _ in range(rng.randrange(1, 5)):
                production.change(rng, next(ticks))

            update = restored_access.plan(
                production.logins(), standby and standby.logins(), is_current_later=True, is_backup=True
            )
            standby = restored(production, update)

            working = Copy.working(standby.users.values())
            assert not working & (production.revoked | revoked), seed
            assert is_standby_changed or standby.users == production.users, seed
            standby.events.append([len(standby.events), f"restore {next(ticks)}", "2027-01-01T00:00:00.000Z"])
            if is_standby_changed:
                standby.change(rng, next(ticks))
                revoked |= working - Copy.working(standby.users.values())


@pytest.mark.parametrize("is_current_later", [False, True])
def test_no_login_that_either_copy_has_revoked_works(is_current_later):
    outcomes = set()
    for seed in range(500):
        rng = random.Random(seed)
        saved = Copy()
        for tick in range(1, 8):
            saved.change(rng, tick)
        current = copy.deepcopy(saved)
        for tick in range(8, 8 + rng.randrange(6)):
            rng.choice((saved, current)).change(rng, tick)

        update = restored_access.plan(
            saved.logins(), current.logins(), is_current_later=is_current_later, is_backup=False
        )

        working = working_after(update, saved)
        before = [Copy.working(each.users.values()) for each in (saved, current)]
        assert not working & (saved.revoked | current.revoked), seed
        assert working >= before[0] & before[1], seed
        assert set(update.users) == {name for name, _ in working}, seed
        if update.kept is Kept.COMMON:
            assert {*update.users, *update.locked_out} == {name for name, _ in before[0] | before[1]}, seed
        else:
            assert working == before[update.kept is Kept.CURRENT], seed
        outcomes.add(update.kept)
    assert outcomes == {Kept.COMMON, Kept.CURRENT if is_current_later else Kept.NEWER}
