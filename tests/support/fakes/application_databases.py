"""Handles a fake controllerd's requests for application databases."""

import json

import msgspec

from controller.unit.database_records import Change, Credential, Record


class FakeDatabases:
    def __init__(self) -> None:
        self.records: dict[str, Record] = {}
        self.missing: dict[str, Record] = {}
        self.credentials: set[str] = set()
        self.is_earlier_version = False

    @property
    def owners(self) -> dict[str, str]:
        return {name: record.owner for name, record in self.records.items() if record.state != "dropped"}

    def routes(self) -> dict:
        answers = {
            ("GET", "/databases/records"): lambda _: {
                "records": list(self.records.values()),
                "missing": list(self.missing.values()),
            },
            ("GET", "/databases/sizes"): lambda _: dict.fromkeys(self.records, 3 << 20),
            ("POST", "/databases/add-application"): self._add,
            ("POST", "/databases/records"): self._update,
            ("POST", "/databases/credentials"): self._set_credentials,
            ("POST", "/databases/restore"): self._restore,
            ("POST", "/databases/drop"): self._drop,
        }
        return {route: self._handler(answer) for route, answer in answers.items()}

    def _handler(self, answer):
        def handle(body):
            if self.is_earlier_version:
                return 404, "text/plain", b"not found"
            return 200, "application/json", msgspec.json.encode(answer(json.loads(body or b"{}")))

        return handle

    def _add(self, asked):
        return {"owner": self.records.setdefault(asked["name"], Record(**asked)).owner}

    def _update(self, asked):
        for change in msgspec.convert(asked["changes"], list[Change]):
            assert self.records[change.before.name] == change.before
            self.records[change.before.name] = change.after
        return {"result": None}

    def _set_credentials(self, asked):
        credentials = msgspec.convert(asked["credentials"], list[Credential])
        assert all(each.record in (None, *self.records.values()) for each in credentials)
        self.credentials = {each.digest for each in credentials if each.record or each.digest in self.credentials}
        return {"result": None}

    def _restore(self, asked):
        copy = self.records.get(asked["database"], Record(name=asked["database"])).copied(asked["name"], "then")
        return self.records.setdefault(copy.name, msgspec.structs.replace(copy, state="ready"))

    def _drop(self, asked):
        name = asked["record"]["name"]
        self.missing.pop(name, None)
        self.records[name] = Record(name=name, state="dropped")
        return {"result": None}
