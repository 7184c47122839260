"""Keeps what this controller tells others about itself, in each Hello of the dialer and each Answer of the proxy.

The proxy's `facts`, and the dialer's `caller` and `book`, are always replaced as a whole, because other threads read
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
from dbaccessor.modes import Rule
from dbaccessor.network import dial
from dbaccessor.network.handshake import Answer, Sighting
from dbaccessor.network.tls import tls_contexts
from dbaccessor.state.identity import Identity
from dbaccessor.support.text import host_port

# Each restart of a member bars its previous process. A forgotten process that still runs is barred again.
_MAX_BARRED = 32


class Advertisement:
    """Owns this controller's identity, and gives it to the dialer and the proxy, together with the configuration.

    Use it on the worker's loop, unless a method says otherwise. `credentials` is the folder with the certificates.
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

    def become(self, identity: Identity | None) -> None:
        """Use this identity from now on. Call `publish` afterwards."""
        self.identity = identity
        self._dialer.hides_epoch = identity is not None and identity.tentative is not None
        self.cluster = cluster_identity.of(self._conf, identity, self._nodes)
        self._update_caller()

    def use_configuration(
        self, conf: ControllerConf | None, earlier: Mapping[str, str], nodes: Iterable[str] = ()
    ) -> None:
        """Use this configuration. `earlier` has the last known addresses, also of controllers that `conf` omits.

        `nodes` are the raft names of the members that this node remembers.
        """
        self._conf = conf
        self._nodes = tuple(nodes)
        self.cluster = cluster_identity.of(conf, self.identity, self._nodes)
        self._proxy.departed = frozenset(conf.departed if conf is not None else ())
        self._dialer.keyring = self._keyring(conf)
        self._proxy.keyring = self._dialer.keyring
        if conf is not None and conf.has_rule(Rule.FOLLOW_MOVED_MEMBERS):
            self._dialer.address = conf.local_address or ""
        else:
            self._dialer.address = ""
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
        self._proxy.admitted.stretch = timing.stretch(latency_ms)

    def publish(self, state: Answer) -> None:
        """From now on, answer other controllers with this state of the local node, and with the present identity."""
        conf = self._conf
        identity = self.identity
        if identity is None:
            # Files without an identity may be this cluster's. Then no other node may continue as if they were gone.
            held = conf.cluster_uuid if conf is not None and conf.bootstrapped and state.holds_data else ""
            state = Answer(accepted=True, cluster_uuid=held, holds_data=bool(held), gave_up_data=state.gave_up_data)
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
        self._update_caller()

    def tell(self, sightings: Iterable[Sighting]) -> None:
        """Answer with these at once: a member that returns waits for them, and the worker's step may be a long one."""
        self._sightings = tuple(sightings)
        self._proxy.facts = msgspec.structs.replace(self._proxy.facts, sightings=self._sightings)

    async def bar(self, process: str) -> None:
        """Close the node's connections with this process of another member, and refuse new ones."""
        if process in self._dialer.barred:
            return
        self._dialer.barred = (*self._dialer.barred, process)[-_MAX_BARRED:]
        self._proxy.facts = msgspec.structs.replace(self._proxy.facts, barred=self._dialer.barred)

        async def close() -> None:
            incoming = {task: guest.hello.process for task, guest in self._proxy.admitted.guests.items()}
            for task, other in (incoming | self._raft_dialer.processes).items():
                if other == process:
                    task.cancel()

        await self._proxy.thread.call(close())

    def is_foreign(self, answer: Answer) -> bool:
        """Return whether the answer comes from another cluster with the same name. Any thread may call this."""
        own = self.cluster
        named_alike = bool(own.name) and answer.cluster_uuid == own.name
        return named_alike and not own.includes(answer.cluster_uuid, answer.epoch, answer.name, answer.dropped)

    def _keyring(self, conf: ControllerConf | None) -> tls_contexts.Keyring | None:
        """Return the certificates, None if TLS is off. Keep the existing ones, unless the controller id is new."""
        if conf is None or conf.tls == "off":
            return None
        before = self._dialer.keyring
        if before is not None and before.controller_id == conf.controller_id:
            return before
        return tls_contexts.Keyring(self._credentials, conf.controller_id)

    def _update_caller(self) -> None:
        me = self.identity
        configured = self._conf.controller_id if self._conf is not None else ""
        # Beside another controller's data, call under the configured id: the certificate allows no other.
        if me is None or (configured not in ("", me.controller_id) and not self._proxy.facts.running):
            caller = dial.Caller(controller_id=configured)
        else:
            caller = dial.Caller(me.cluster_uuid, me.epoch, me.controller_id, me.dqlite_id)
        if caller != self._dialer.caller:
            self._dialer.caller = caller
