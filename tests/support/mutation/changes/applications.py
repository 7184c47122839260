"""Deliberate bugs in the limits of an application's credential, and in who gets, replaces and drops its database."""

from mutation.change import Change

_MEMBERS = "tests/functional/dbaccessor/member/test_applications.py::"
_CHARM = "tests/unit/charm/applications/test_databases.py::"
_OWNERS = "tests/unit/charm/applications/test_ownership.py::"
_ACTIONS = "tests/unit/charm/actions/test_application_databases.py::"
_UPKEEP = "tests/functional/controller/test_database_upkeep.py::"
_CREDENTIALS = "tests/functional/controller/test_application_credentials.py::"
_PROXY = "dbaccessor.member.proxy."

CHANGES = (
    Change(
        "forgetting a missing database deletes another owner's database of the same name",
        "actions.application_databases:DatabaseActions._forget_missing",
        "lambda self, *given: self._delete(*given)",
        _ACTIONS + "test_a_missing_database_whose_name_has_another_owner_is_listed_and_forgotten",
    ),
    Change(
        "an application may use every purpose",
        _PROXY + "applications:PURPOSES",
        "tuple(handshake.PURPOSES)",
        _MEMBERS + "test_only_the_purposes_of_a_remote_client_are_accepted",
    ),
    Change(
        "an application counts as an ordinary client, and announces an epoch",
        "dbaccessor.network.tls.tls_contexts:Contexts.identify",
        "lambda self, connection: Peer(original(self, connection).controller_id)",
        _MEMBERS + "test_a_newer_epoch_in_a_hello_supersedes_no_member",
    ),
    Change(
        "an application may send a second Open",
        _PROXY + "confinement:_AFTER_OPEN",
        "_BEFORE_OPEN | _STATEMENTS",
        _MEMBERS + "test_each_request_after_the_open",
    ),
    Change(
        "an application may change the members before its Open",
        _PROXY + "confinement:_BEFORE_OPEN",
        "_QUESTIONS | {(RequestType.OPEN, 0), (RequestType.REMOVE, 0)}",
        _MEMBERS + "test_each_request_before_the_open",
    ),
    Change(
        "an application's connection is not confined",
        _PROXY + "confinement:_confine",
        "lambda node, grant: asyncio.sleep(0)",
        _MEMBERS + "test_the_size_limit_holds_until_the_grant_raises_it",
    ),
    Change(
        "an application keeps its connections without a grant",
        _PROXY + "applications:Applications.watch",
        "lambda self: asyncio.sleep(0)",
        _MEMBERS + "test_without_its_grant_a_credential_loses_its_connections_and_the_data_stays",
    ),
    Change(
        "an application of another model gets the database of its namesake",
        "applications.databases:_other_model",
        "lambda model, relation, access: ''",
        _CHARM + "test_the_same_name_in_another_model_gets_another_database",
    ),
    Change(
        "an application gets a database that has another owner",
        "controller.domain.application_databases:_find_owner",
        "lambda tx, name: original(tx, '')",
        "tests/functional/controller/test_application_databases.py"
        "::test_a_database_belongs_to_its_first_owner_and_keeps_its_data",
    ),
    Change(
        "a claimed name proves that an application is the owner",
        "applications.ownership:is_same_application",
        "lambda record, requester: original(record, requester) or record.application == requester.application",
        _OWNERS + "test_no_claim_gets_the_data_of_another_application",
    ),
    Change(
        "a renamed application comes up with an empty database",
        "applications.ownership:_Table._may_be_owner",
        "lambda self, record, requester: False",
        _OWNERS + "test_an_uncertain_owner_gets_neither_the_data_nor_an_empty_database",
    ),
    Change(
        "an application gets an empty database in place of a missing one",
        "applications.ownership:find_missing",
        "lambda remembered, records: []",
        "tests/unit/charm/applications/test_ownership_history.py"
        "::test_an_application_has_its_latest_data_or_the_operators_choice_or_waits[25]",
    ),
    Change(
        "a credential opens a database that the cluster does not list",
        _PROXY + "confinement:_check_listed",
        "lambda database, dqlite_id: asyncio.sleep(0)",
        _MEMBERS + "test_a_credential_opens_its_database_only_once_the_cluster_lists_it",
    ),
    Change(
        "a credential opens a database although the cluster does not list the credential",
        _PROXY + "confinement:_check_credential",
        "lambda grant, dqlite_id: asyncio.sleep(0)",
        _CREDENTIALS + "test_after_a_restore_only_credentials_that_are_valid_then_and_now_open_a_database",
    ),
    Change(
        "a revoked credential keeps its connections on a unit that runs no hooks",
        _PROXY + "applications:Applications._close_withdrawn",
        "lambda self: asyncio.sleep(0)",
        _CREDENTIALS + "test_a_revoked_credential_loses_its_database_although_no_grant_has_changed",
    ),
    Change(
        "an abandoned database is restored without the operator's word",
        "controller.domain.database_upkeep:choose_source",
        "lambda saved, database, confirm: original(saved, database, database)",
        _UPKEEP + "test_restoring_an_abandoned_database_names_the_last_successor_and_needs_confirmation",
    ),
    Change(
        "a database in use is dropped",
        "actions.application_databases:DatabaseActions._require_unused",
        "lambda self, name, found: None",
        _ACTIONS + "test_a_database_in_use_is_not_dropped",
    ),
    Change(
        "a database is dropped although it has got a relation since the check",
        "controller.domain.application_databases:replace",
        "lambda tx, change: write(tx, change.after)",
        _UPKEEP + "test_request_based_on_an_outdated_record_changes_nothing",
    ),
    Change(
        "a restore writes to a database that exists",
        "controller.domain.database_upkeep:_reserve",
        "application_databases.write",
        _UPKEEP + "test_a_restore_changes_no_existing_database",
    ),
    Change(
        "an application can get a database whose restore was interrupted",
        "controller.unit.database_records:Record.is_whole",
        "property(lambda self: self.state not in ('dropping', 'dropped'))",
        _UPKEEP + "test_interrupted_restore_is_never_ready_with_partial_data_and_can_be_dropped",
    ),
    Change(
        "a dropped database keeps its pages",
        "dbaccessor.client.aio.shrinking:shrink",
        "lambda *_, **__: asyncio.sleep(0, True)",
        _UPKEEP + "test_interrupted_drop_exposes_no_partial_data_and_is_completed",
    ),
)
