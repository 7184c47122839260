"""Deliberate bugs in the agents' and the clients' addresses."""

from mutation.change import Change

CHANGES = (
    Change(
        "juju-mgmt-space takes addresses from clients too",
        "controller.domain.addresses.selection:select",
        """
def changed(*facts):
    found = original(*facts)
    return Selection(found.agents, found.agents, found.fallbacks)
""",
        "tests/unit/controller/domain/addresses/test_selection.py"
        "::test_the_management_space_narrows_the_agents_list_and_leaves_the_clients_alone",
    ),
    Change(
        "a client does not begin with the address that was good last",
        "controller.api.client.client:_addresses",
        "lambda endpoints: original(endpoints)[::-1]",
        "tests/unit/controller/api/client/test_client.py::test_last_good_address_is_always_dialled_first",
    ),
    Change(
        "all agents dial the same controller first",
        "controller.api.agent.order:for_agent",
        "lambda controllers, dice, failed=(): original(controllers, random.Random(1), failed)",
        "tests/unit/controller/api/agent/test_order.py::test_agent_dials_spread_evenly_over_controllers",
    ),
    Change(
        "a controller with more addresses gets more agents",
        "controller.api.agent.order:for_agent",
        "lambda controllers, dice, failed=(): original([[a] for group in controllers for a in group], dice, failed)",
        "tests/unit/controller/api/agent/test_order.py::test_agent_dials_spread_evenly_over_controllers",
    ),
    Change(
        "an empty list leaves an agent without any address",
        "controller.api.agent.agent_conf:with_servers",
        'lambda conf, groups: original(conf, groups) if groups else _with_changes(conf, {"apiaddresses": []})',
        "tests/unit/controller/api/agent/test_agent_conf.py::test_empty_addresses_or_authorities_are_refused",
    ),
    Change(
        "an agent forgets old addresses before a new one has answered",
        "controller.api.agent.updater:Updater._prove",
        """
async def changed(self, wanted, conf):
    return None
""",
        "tests/unit/controller/api/agent/test_updater.py::test_old_addresses_are_removed_only_after_a_new_one_responds",
    ),
    Change(
        "an agent goes back to a controller that was left behind",
        "controller.api.epoch:reason_to_reject",
        'lambda known, offered: ""',
        "tests/unit/controller/api/test_epoch.py::test_only_a_newer_epoch_replaces_the_known_one",
    ),
    Change(
        "a client sends its password to a server with any certificate",
        "controller.api.connection:client_context",
        """
_peer_controller_id = lambda websocket: "0"  # It looks at the certificate once more.

def changed(ca_cert):
    context = original(ca_cert)
    context.verify_mode = ssl.CERT_NONE
    return context
""",
        "tests/unit/controller/api/client/test_client.py::test_foreign_or_invalid_ca_cert_raises_untrusted",
    ),
    Change(
        "agents are shown a certificate that names no controller",
        "controller.api.certificate:ServerCertificate._choose",
        "lambda self, connection, server_name, context: original(self, connection, None, context)",
        "tests/unit/controller/api/test_certificate.py"
        "::test_server_name_selects_the_cluster_or_the_outside_certificate",
    ),
    Change(
        "a program with a certificate of the company's authority passes for a controller",
        "dbaccessor.network.tls.signing:_constrain_to_names",
        "lambda *certificates: x509.NameConstraints([x509.RFC822Name(_NOWHERE)], None)",
        "tests/unit/controller/api/test_external_ca.py::test_the_link_permits_no_other_names_and_no_member_of_the_cluster",
    ),
    Change(
        "any password lets a user in",
        "controller.api.passwords:matches",
        "lambda password, kept: kept is not None",
        "tests/unit/controller/api/test_passwords.py::test_hash_is_salted_and_matches_only_its_password",
    ),
    Change(
        "an open connection outlives the password that opened it",
        "controller.apiserver.session:Session.revoke",
        "lambda self: None",
        "tests/unit/controller/apiserver/test_revocation.py::test_revocation_ends_only_the_affected_connections",
    ),
    Change(
        "other controllers are not told that an agent's login was revoked",
        "controller.domain.models.service:Models.announce_revoked_login",
        "lambda self, model: __import__('asyncio').sleep(0)",
        "tests/unit/controller/domain/machines/test_service.py::test_a_revoked_login_is_announced_after_the_change",
    ),
    Change(
        "a flood of handshakes blocks the event loop that renews the leases",
        "controller.apiserver.server:Server._until_turn",
        "lambda self, accepted: __import__('asyncio').sleep(0, 5.0)",
        "tests/unit/controller/apiserver/test_server_hostile.py::test_concurrent_handshakes_yield_to_the_event_loop",
    ),
    Change(
        "passwords can be guessed without any limit",
        "controller.apiserver.attempts:Attempts.wait_seconds",
        "lambda self, identity, source, now: 0.0",
        "tests/unit/controller/apiserver/test_attempts.py::test_after_the_burst_there_is_one_try_for_each_interval",
    ),
    Change(
        "hactl status ends with 0 whatever is wrong",
        "dbaccessor.cli.status_view:exit_code",
        "lambda status: HEALTHY",
        "tests/unit/dbaccessor/cli/test_status_view.py::test_exit_code_follows_health",
    ),
    Change(
        "an application keeps its access after its relation is gone",
        "applications.client_relation:_remove",
        "lambda *_: None",
        "tests/unit/charm/applications/test_client_relation.py"
        "::test_the_user_of_an_application_that_vanished_while_the_unit_was_down_is_removed",
    ),
    Change(
        "the last old controller leaves before its agents know the new one",
        "controller.domain.addresses.published:PublishedAddresses.has_announced",
        "lambda self, controller_ids: True",
        "tests/functional/controller/api/test_agents_of_controllers.py"
        "::test_agent_learns_of_a_new_controller_before_the_only_old_one_leaves",
    ),
)
