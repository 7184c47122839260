"""The actions that list, hand over, restore and drop the databases of related applications, and restore a job's."""

from __future__ import annotations

import contextlib
import datetime
import shlex
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Literal

import msgspec
import ops

import db_cluster
import hactl_process
import hook_facts
import paths
from actions import parameters, results
from applications import client_relation, databases, ownership, records, remembered
from applications.ownership import Requester
from backup import archives
from controller.unit import job_databases
from controller.unit.database_records import Record, State, last_successor
from controller.unit.failure import Failure, InDoubt
from dbaccessor import errors
from dbaccessor.backup import work_folder
from dbaccessor.support.text import times
from jobs import restore as job_restore

# A unit changes this key in its peer databag to trigger a hook on the leader unit. The value is never read.
_RESTORED_KEY = "restored-database"
# Forgetting has its own confirmation, so that repeating the action cannot delete the existing database.
_FORGET_PREFIX = "missing:"


class Listed(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """A row of list-databases. `size` and `limit` are in bytes, and `used_by` lists Juju application names."""

    name: str
    state: State | Literal["missing"]
    owner: str
    application: str
    request: str
    requests: tuple[str, ...]
    size: int
    limit: int
    in_use: bool
    used_by: list[str]
    note: str


class DatabaseActions(ops.Object):
    """Handles the database actions. `reconcile` is the charm's method that applies the records to the relations."""

    def __init__(self, charm: ops.CharmBase, reconcile: Callable[[ops.EventBase], None]) -> None:
        super().__init__(charm, "database-actions")
        self._charm = charm
        self._reconcile = reconcile

    def list_databases(self, event: ops.ActionEvent) -> None:
        with results.fail_on_error(event):
            users = self._users_by_database()
            sizes = records.sizes()
            limit = databases.limit_mib(hook_facts.checked_options(self._charm).application_mib) << 20
            db_records = records.read()
            rows = [
                _build_row(record, record.state, sizes.get(record.name, 0), limit, users.get(record.name, []))
                for record in db_records
                if record.state != "dropped"
            ]
            dropping = {record.name for record in db_records if record.state == "dropping"}
            rows += [
                _build_row(record, "missing", 0, limit, [])
                for record in databases.read_missing(self._charm, db_records)
                if record.name not in dropping
            ]
            event.set_results(results.listing("databases", rows, _format_row))

    def hand_over_database(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.HandOverDatabase)
        with results.fail_on_error(event):
            self._require_leadership("hand-over-database")
            db_records = records.read()
            missing = databases.read_missing(self._charm, db_records)
            requests = self._read_requests()
            requester = _choose_requester(requests.requesters, params)
            if params.database == databases.NEW:
                name = ownership.new_name(requester, {record.name for record in (*db_records, *missing)})
                target = records.create(requester.record(name))
            elif params.database in _names(missing) - _names(db_records):
                raise Failure(
                    f"{params.database} is missing: restore it with restore-database and hand over the copy,"
                    f" or pass database={databases.NEW} for an empty database"
                )
            else:
                target = _find_record(db_records, params.database)
                if not target.is_whole:
                    raise Failure(f"{target.name} is incomplete (state: {target.state}): see list-databases")
                if target.name != requester.current:
                    self._require_unused(target.name, db_records)
            changes = ownership.hand_over(db_records, requester, target, is_new=params.database == databases.NEW)
            records.update(changes)
            updated_records = {record.name: record for record in (*db_records, *(change.after for change in changes))}
            remembered.write(self._charm, ownership.remember(missing, updated_records.values()))
            previous = [change.before for change in changes[:-1]]
            self._reconcile(event)
            event.set_results({"database": target.name, "done": f"{requester.title} now owns {target.name}"})
            if previous:
                event.set_results({"previous": ", ".join(record.name for record in previous)})

    def restore_database(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.RestoreDatabase)
        if params.database.startswith(job_databases.PREFIX):
            self._restore_job_database(event, params)
        else:
            self._restore_application_database(event, params)

    def _restore_job_database(self, event: ops.ActionEvent, params: parameters.RestoreDatabase) -> None:
        database = params.database
        old_copy = paths.BACKUPS / job_databases.name_old_copy(database)
        with results.fail_on_error(event):
            if params.confirm != database:
                raise Failure(
                    f"this pauses the job, interrupts any run, and replaces the data in {database} after saving it: to"
                    f" proceed, add confirm={database}"
                )
            with self._open_source(params, event.log) as file:
                event.log(f"reading {database} from {'the data history' if params.at else file}")
                try:
                    restored = job_restore.restore(file, database, old_copy)
                finally:
                    if old_copy.exists():
                        event.set_results({"previous": str(old_copy)})
            time = restored.made + _log_index_suffix(params)
            content = f"is as it was at {time}" if restored.made else f"has the content of {file.name}"
            resume = f"resume-job name={restored.job}" + (f" model={restored.model}" if restored.model else "")
            event.set_results(
                {
                    "database": database,
                    "done": f"{database} {content}, and job {restored.job} is paused",
                    "next": results.command(f"juju run {self._charm.unit.name} {resume}"),
                }
            )

    def _restore_application_database(self, event: ops.ActionEvent, params: parameters.RestoreDatabase) -> None:
        with results.fail_on_error(event), self._open_source(params, event.log) as file:
            name = f"{ownership.stem(params.database)}.{datetime.datetime.now(datetime.UTC):%Y%m%dt%H%M%S}"
            receiver = self._find_receiver(params.database)
            was_leader = self._charm.unit.is_leader()
            event.log(f"reading {params.database} from {'the data history' if params.at else file}")
            try:
                restored = records.restore(file, params.database, name, params.confirm)
            except Failure as error:
                if not isinstance(error, InDoubt) and not _may_exist(name):
                    raise
                raise Failure(
                    f"{error}. No other database was changed. If list-databases shows {name}, drop it"
                ) from error
            outcome = f"{name} is a copy of {restored.note}{_log_index_suffix(params)}"
            if not restored.known_as:
                outcome += "; the backup does not record its owner, so check whose data it holds"
                receiver = None
            elif receiver is not None and restored.known_as != receiver.known_as:
                outcome += f", which belonged to {restored.known_as}"
                receiver = None
            application = "APPLICATION" if receiver is None else receiver.owner.partition("@")[0]
            hand_over = f"hand-over-database database={name} application={application}"
            request = (receiver or restored).request
            # The default request is the application's name, so it would not fit another application.
            if request and (receiver is not None or request != restored.known_as):
                hand_over += f" request={shlex.quote(request)}"
            event.set_results(
                {
                    "database": name,
                    "done": outcome,
                    "next": results.command(f"juju run {self._charm.app.name}/leader {hand_over}"),
                }
            )
            # Trigger a hook on the leader unit, so that its status offers the copy to a waiting application. A unit
            # that became the leader during the restore has read outdated databags, but will get a hook anyway.
            if was_leader:
                self._reconcile(event)
            elif (peers := self.model.get_relation(db_cluster.ENDPOINT)) is not None:
                db_cluster.write(peers.data[self._charm.unit], {_RESTORED_KEY: name})

    @contextlib.contextmanager
    def _open_source(self, params: parameters.RestoreDatabase, log: Callable[[str], None]) -> Iterator[Path]:
        """Yield the backup that `file` names, or a temporary one with the data history's state at the time `at`."""
        if bool(params.file) == bool(params.at):
            raise Failure("specify either file=BACKUP or at=TIME")
        if params.file:
            yield archives.fetch(self._charm, params.file)
            return
        try:
            times.parse_point(params.at, needs_zone=True)
            with work_folder.inside(paths.STATE_DIR) as folder:
                words = ["backup", f"--namespace={params.database}", f"--at={params.at}"]
                hactl_process.run(words, [str(folder / "history.tar")], log)
                yield folder / "history.tar"
        except (times.BadTime, errors.Refused) as error:
            raise Failure(str(error)) from error

    def drop_database(self, event: ops.ActionEvent) -> None:
        params = event.load_params(parameters.DropDatabase)
        with results.fail_on_error(event):
            self._require_leadership("drop-database")
            db_records = records.read()
            missing = databases.read_missing(self._charm, db_records)
            if params.confirm.startswith(_FORGET_PREFIX) or params.database in _shared_names(db_records, missing):
                outcome = self._forget_missing(params, db_records, missing)
            else:
                outcome = self._delete(params, db_records, missing)
            self._reconcile(event)  # An application may have been blocked by this database.
            event.set_results({"done": outcome})

    def _forget_missing(
        self, params: parameters.DropDatabase, db_records: Sequence[Record], missing: Sequence[Record]
    ) -> str:
        """Forget a missing database, and keep the existing one of the same name. Return the outcome."""
        name = params.database
        if name not in _shared_names(db_records, missing):
            raise Failure(f"nothing was changed, because {name} is not both existing and missing: see list-databases")
        subject = f"the missing {name} of {_find_record(missing, name).owner}"
        if params.confirm != (confirmation := f"{_FORGET_PREFIX}{name}"):
            raise Failure(
                f"this forgets {subject}, and keeps the existing {name}: to proceed, use confirm={confirmation}"
            )
        still_missing = [record for record in missing if record.name != name]
        remembered.write(self._charm, ownership.remember(still_missing, db_records))
        return f"{subject} was forgotten. The existing {name} was kept"

    def _delete(self, params: parameters.DropDatabase, db_records: Sequence[Record], missing: Sequence[Record]) -> str:
        """Delete an existing database, or the record of a missing one. Return the outcome."""
        record = _find_record([*missing, *db_records], params.database)
        self._require_unused(record.name, db_records)
        if params.confirm != record.name:
            raise Failure(f"this deletes all data in {record.name}: to proceed, add confirm={record.name}")
        owner_records = ownership.remember(missing, db_records)
        remembered.write(self._charm, [entry for entry in owner_records if entry.name != record.name])
        if record not in missing:
            records.drop(record)
        elif missing_record := next((entry for entry in records.read_missing() if entry.name == record.name), None):
            records.drop(missing_record)
        return f"{record.name} was deleted. Existing backups still contain it"

    def _require_leadership(self, action: str) -> None:
        """Raise Failure unless this is the leader unit.

        Only the leader unit assigns databases to relations, and no hook can run on it during an action.
        """
        if not self._charm.unit.is_leader():
            raise Failure(f"this action must run on the leader unit: juju run {self._charm.app.name}/leader {action}")

    def _read_requests(self) -> databases.Requests:
        return databases.read_requests(
            self.model, client_relation.existing_relations(self._charm), databases.read_accesses(self._charm)
        )

    def _find_receiver(self, database: str) -> Record | None:
        """Return the record of the related application that owns, or is missing, this database or its successor.

        Return None if the name is both in use and missing, because the backup may have either owner's data.
        """
        db_records = records.read()
        missing = databases.read_missing(self._charm, db_records)
        if database in _shared_names(db_records, missing):
            return None
        record = last_successor({entry.name: entry for entry in (*db_records, *missing)}, database)
        related = {relation.app.name for relation in self.model.relations[client_relation.ENDPOINT]}
        return record if record is not None and record.owner.partition("@")[0] in related else None

    def _users_by_database(self) -> dict[str, list[str]]:
        """Return the applications that have a credential, by database."""
        users: dict[str, list[str]] = {}
        for access in databases.accesses_in_force(self._charm).values():
            users.setdefault(access.database, []).append(access.owner.partition("@")[0])
        return users

    def _require_unused(self, name: str, db_records: Sequence[Record]) -> None:
        """Raise Failure if a relation has the database, or would get it in the next hook."""
        requests = self._read_requests()
        missing = databases.read_missing(self._charm, db_records)
        decisions = requests.decide(db_records, databases.read_accesses(self._charm), missing)
        users = set(self._users_by_database().get(name, []))
        for requester in requests.requesters:
            decision = decisions[requester.relation]
            if isinstance(decision, Record) and decision.name == name:
                users.add(requester.name)
        if users:
            raise Failure(f"{name} is in use by {', '.join(sorted(users))}: remove that relation first")


def _names(db_records: Sequence[Record]) -> set[str]:
    return {record.name for record in db_records if record.state != "dropped"}


def _shared_names(db_records: Sequence[Record], missing: Sequence[Record]) -> set[str]:
    """Return the names of both an existing and a missing database. An interrupted drop only looks like that."""
    return _names([record for record in db_records if record.state != "dropping"]) & _names(missing)


def _find_record(db_records: Sequence[Record], name: str) -> Record:
    present = {record.name: record for record in db_records if record.state != "dropped"}
    if name not in present:
        raise Failure(f"application database {name} not found: run list-databases to see the available names")
    return present[name]


def _may_exist(name: str) -> bool:
    try:
        return any(record.name == name for record in records.read())
    except Failure:
        return True


def _choose_requester(requesters: Sequence[Requester], params: parameters.HandOverDatabase) -> Requester:
    """Return the requester that the operator specified.

    Only the name assigned by Juju is matched, because a consumer can claim any other name.
    """
    by_name = [requester for requester in requesters if requester.name == params.application]
    if not by_name:
        titles = ", ".join(sorted({requester.title for requester in requesters})) or "none"
        raise Failure(
            f"no related application named {params.application} has requested a database; applications that have:"
            f" {titles}"
        )
    by_request = [requester for requester in by_name if params.request in ("", requester.request)]
    if len({requester.request for requester in by_request}) != 1:
        choices = " or ".join(sorted({f"request={requester.request}" for requester in by_name}))
        raise Failure(f"specify which database of {params.application} you mean: {choices}")
    return min(by_request, key=lambda requester: requester.relation)


def _build_row(record: Record, state: State | Literal["missing"], size: int, limit: int, users: list[str]) -> Listed:
    return Listed(
        name=record.name,
        state=state,
        owner=record.owner,
        application=record.application,
        request=record.request,
        requests=record.requests,
        size=size,
        limit=limit,
        in_use=bool(users),
        used_by=users,
        note=record.note,
    )


def _format_row(row: Listed) -> str:
    owner = f"owner {row.owner}" if row.owner else "no owner"
    if row.owner and "@" in row.owner and row.application:
        owner += f" ({row.application})"
    requests = f"request {', '.join(row.requests)}" if row.requests else ""
    use = "in use" if row.in_use else "not in use"
    state = "" if row.state == "ready" else row.state
    size = f"{row.size / (1 << 20):.1f} of {row.limit >> 20} MiB"
    return "  ".join(filter(None, (row.name, owner, requests, size, use, state, row.note)))


def _log_index_suffix(params: parameters.RestoreDatabase) -> str:
    """Return the `#INDEX` that selects one commit in `at`, or "". The backup's own time doesn't include it."""
    index = times.parse_point(params.at).log_index if params.at else 0
    return f"#{index}" if index else ""
