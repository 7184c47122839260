"""Maintains the state that this controller advertises in the dialer's Hellos and the proxy's Answers.

The proxy's `facts` and the dialer's `caller` and `book` are always replaced, never mutated, because other threads read
them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec

from dbaccessor import timing
from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy import cluster_identity
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.member.proxy.raft_dial import RaftDialer
from dbaccessor.network import dial
from dbaccessor.network.handshake import Answer, Sighting
from dbaccessor.network.tls import tls_contexts
from dbaccessor.state.identity import Identity
from dbaccessor.support.text import host_port

# Every restart of a member bars its previous process. If a forgotten process is still running, it is barred again.
_MAX_BARRED = 32


class Advertisement:
    """Owns this controller's identity, and passes it and the configuration to the dialer and the proxy.

    Use it on the worker's loop unless a method says otherwise. `credentials` is the certificate directory.
    """

    def __init__(self, *, dialer: dial.Dialer, proxy: Proxy, raft_dialer: RaftDialer, credentials: Path) -> None:
        self.identity: Identity | None = None
        self.cluster = cluster_identity.ClusterIdentity()
        self._dialer = dialer
        self._proxy = proxy
        self._raft_dialer = raft_dialer
        self._credentials = credentials
        self._conf: ControllerConf | None = None
        self._nodes: tuple[str, ...] = ()
        self._sightings: tuple[Sighting, ...] = ()

    def set_identity(self, identity: Identity | None) -> None:
        """Switch to this identity. Call `publish` afterwards."""
        self.identity = identity
        self._dialer.hides_epoch = identity is not None and identity.tentative is not None
        self.cluster = cluster_identity.of(self._conf, identity, self._nodes)
        self._update_caller()

    def use_configuration(
        self, conf: ControllerConf | None, earlier: Mapping[str, str], nodes: Iterable[str] = ()
    ) -> None:
        """Apply this configuration to the dialer and the proxy.

        `earlier` holds the last known addresses, including those of controllers that `conf` omits. `nodes` are the raft
        names of the members that this node remembers.
        """
        self._conf = conf
        self._nodes = tuple(nodes)
        self.cluster = cluster_identity.of(conf, self.identity, self._nodes)
        self._proxy.departed = frozenset(conf.departed if conf is not None else ())
        self._dialer.keyring = self._keyring(conf)
        self._proxy.keyring = self._dialer.keyring
        self._dialer.address = (conf.local_address or "") if conf is not None else ""
        if conf is None:
            self._dialer.book = dial.AddressBook(addresses=earlier)
        else:
            addresses = {**earlier, **conf.db_bind_addresses}
            self._dialer.book = dial.AddressBook(conf.dqlite_port, addresses)
            # Applications also need the members that joined before the configuration listed them.
            self._proxy.applications.addresses = {
                member: host_port.with_port(address, conf.dqlite_port)
                for member, address in addresses.items()
                if member not in conf.departed
            }
        self._update_caller()

    def use_latency(self, latency_ms: int) -> None:
        self._dialer.timing = timing.for_latency(latency_ms)
        self._proxy.admitted.timeout_factor = timing.stretch(latency_ms)

    def publish(self, state: Answer) -> None:
        """Set the proxy's response to other controllers, from the local node's `state` and the current identity."""
        conf = self._conf
        identity = self.identity
        if identity is None:
            # Files without an identity may belong to this cluster, so no other node may continue as if they were gone.
            cluster_uuid = conf.cluster_uuid if conf is not None and conf.bootstrapped and state.holds_data else ""
            state = Answer(
                accepted=True, cluster_uuid=cluster_uuid, holds_data=bool(cluster_uuid), gave_up_data=state.gave_up_data
            )
        elif identity.tentative is not None:
            state = Answer(
                accepted=True,
                cluster_uuid=identity.cluster_uuid,
                holds_data=state.holds_data,
                dropped=state.dropped,
                version=state.version,
                tentative_epoch=identity.epoch if state.holds_data and not identity.tentative.objection else None,
                backup=identity.backup,
            )
        else:
            state = msgspec.structs.replace(
                state,
                cluster_uuid=identity.cluster_uuid,
                epoch=identity.epoch,
                dqlite_id=identity.dqlite_id,
                name=identity.name,
                superseded=identity.superseded,
                backup=identity.backup,
            )
        if conf is not None:
            state = msgspec.structs.replace(
                state,
                controller_id=conf.controller_id,
                generation=conf.generation,
                failure_domain=conf.failure_domain,
                changes=conf.changes,
                address=conf.local_address or "",
            )
        dialer = self._dialer
        state = msgspec.structs.replace(state, process=dialer.process, sightings=self._sightings, barred=dialer.barred)
        self._proxy.facts = state
        dialer.dropped = state.dropped
        dialer.changes = state.changes
        self._raft_dialer.restarts = state.restarts
        self._raft_dialer.has_parts = state.has_parts
        self._update_caller()

    def publish_sightings(self, sightings: Iterable[Sighting]) -> None:
        """Publish the sightings immediately.

        A restarting member is waiting for them, and the worker's current step may be slow.
        """
        self._sightings = tuple(sightings)
        self._proxy.facts = msgspec.structs.replace(self._proxy.facts, sightings=self._sightings)

    async def ban_process(self, process: str) -> None:
        """Ban this process of another member: close the node's connections to it, and refuse new ones."""
        if process in self._dialer.barred:
            return
        self._dialer.barred = (*self._dialer.barred, process)[-_MAX_BARRED:]
        self._proxy.facts = msgspec.structs.replace(self._proxy.facts, barred=self._dialer.barred)

        async def close() -> None:
            incoming = {task: connection.hello.process for task, connection in self._proxy.admitted.connections.items()}
            for task, peer_process in (incoming | self._raft_dialer.processes).items():
                if peer_process == process:
                    task.cancel()

        await self._proxy.thread.call(close())

    def is_foreign(self, answer: Answer) -> bool:
        """Return whether the response comes from another cluster with the same name. Any thread may call this."""
        cluster = self.cluster
        has_same_name = bool(cluster.name) and answer.cluster_uuid == cluster.name
        return has_same_name and not cluster.includes(answer.cluster_uuid, answer.epoch, answer.name, answer.dropped)

    def _keyring(self, conf: ControllerConf | None) -> tls_contexts.Keyring | None:
        """Return the keyring, or None if TLS is off. The existing one is reused unless the controller id changed."""
        if conf is None or conf.tls == "off":
            return None
        keyring = self._dialer.keyring
        if keyring is not None and keyring.controller_id == conf.controller_id:
            return keyring
        return tls_contexts.Keyring(self._credentials, conf.controller_id)

    def _update_caller(self) -> None:
        identity = self.identity
        configured_id = self._conf.controller_id if self._conf is not None else ""
        # If the data on disk belongs to another controller, dial with the configured id, because the certificate is
        # only valid for that one.
        if identity is None or (configured_id not in ("", identity.controller_id) and not self._proxy.facts.running):
            caller = dial.Caller(controller_id=configured_id)
        else:
            caller = dial.Caller(identity.cluster_uuid, identity.epoch, identity.controller_id, identity.dqlite_id)
        if caller != self._dialer.caller:
            self._dialer.caller = caller
