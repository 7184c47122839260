"""Deliberate bugs in the limits of an application's credential."""

from mutation.change import Change

_MEMBERS = "tests/functional/dbaccessor/member/test_applications.py::"
_CHARM = "tests/unit/charm/applications/test_databases.py::"
_PROXY = "dbaccessor.member.proxy."

CHANGES = (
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
        "applications.databases:_owner",
        "lambda model, relation: relation.app.name",
        _CHARM + "test_the_same_name_in_another_model_gets_another_database",
    ),
    Change(
        "an application gets a database that has another owner",
        "controller.domain.application_databases:_find_owner",
        "lambda tx, name: original(tx, '')",
        "tests/functional/controller/test_application_databases.py"
        "::test_a_database_belongs_to_its_first_owner_and_keeps_its_data",
    ),
)
