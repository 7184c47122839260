"""Decides whether to serve another controller, based on its Hello and its certificate. Performs no I/O.

With TLS, the handshake has already refused every caller without a valid certificate
(`dbaccessor.network.tls.tls_contexts`).
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from dbaccessor.network.handshake import PURPOSES, Answer, Hello, newer_epoch
from dbaccessor.network.tls.tls_contexts import Peer
from dbaccessor.state.identity import controller_of, node_name
from dbaccessor.support import compatible_versions


class Refusal(NamedTuple):
    """Why a caller is refused: a word for `Answer.code`, and a sentence. "lost" lets a member give up its data."""

    code: str
    reason: str

    @property
    def label(self) -> str:
        """The label in the metrics, which count a revoked application with the departed members."""
        return "lost" if self.code == "revoked" else self.code


# This refusal is normal, so it is neither counted nor logged.
NO_EXTRA: Final = Refusal("crowded", "half of the permitted connections are in use, and this connection is optional")


def check_connection_limit(hello: Hello, count: int, limit: int, reason: str) -> Refusal | None:
    """Return a Refusal if `count` open connections leave no room for this one. `reason` is used at the limit."""
    if hello.is_extra and count >= limit // 2:
        return NO_EXTRA
    return Refusal("crowded", reason) if count >= limit else None


def check_hello(hello: Hello, own: Answer, peer: Peer | None = None, departed: Collection[str] = ()) -> Refusal | None:
    """Return why the local node must not serve `hello`, or None if it may. `own` is the node's current Answer.

    `peer` is the identity in the caller's certificate, or None without TLS. An "identity" Hello is refused only if it
    contradicts the certificate, because nodes in different clusters or epochs must be able to poll each other to
    discover the difference. An old member would also count this one as lost if its polls were refused.
    """
    if peer is not None and (reason := _find_false_claim(hello, peer)) is not None:
        return Refusal("identity", reason)
    if hello.purpose not in PURPOSES:
        return Refusal("purpose", "this version does not support that connection purpose")
    if hello.purpose == "identity":
        return None
    if hello.process in own.barred:
        return Refusal("identity", f"another process is already running as member {hello.controller_id}")
    if hello.purpose == "raft" and not 0 < hello.dqlite_id < 1 << 64:
        return Refusal("identity", "only nodes may use raft, and the caller did not identify its node")
    if not own.cluster_uuid or hello.cluster_uuid != own.cluster_uuid:
        ours = own.cluster_uuid or "(none)"
        theirs = hello.cluster_uuid or "(none)"
        return Refusal("cluster", f"this node belongs to cluster {ours}, not {theirs}")
    if own.superseded is not None:
        return Refusal("superseded", f"this node's data was superseded by epoch {own.superseded}")
    if hello.epoch is None or own.epoch is None or hello.epoch != own.epoch:
        return Refusal("epoch", f"this node is in epoch {own.epoch}, but the caller is in {hello.epoch}")
    if hello.target and hello.target != own.name:
        return Refusal("name", f"this node is {own.name}, not {hello.target}")
    if not own.running:
        return Refusal("not-running", "this node's database is not running")
    if peer is not None and (refusal := check_departed(hello, own, peer, departed)):
        return refusal
    return _check_version(hello) or _check_parts(hello, own)


def _check_version(hello: Hello) -> Refusal | None:
    if compatible_versions.is_supported(hello.version):
        return None
    if hello.controller_id:
        problem = compatible_versions.too_old(hello.version)
        return Refusal("version", f"member {hello.controller_id} {problem}: {compatible_versions.REMEDY}")
    remedy = f"upgrade the program's or charm's copy to {compatible_versions.OLDEST} or later"
    return Refusal("version", f"the client's dbaccessor is too old: {remedy}")


def _check_parts(hello: Hello, own: Answer) -> Refusal | None:
    """Keep the log from a member or a backup command that would misread it. An older client only sends SQL."""
    if compatible_versions.reads_parts(hello.version):
        return None
    is_joining = hello.request is not None and hello.request.operation == "join"
    if own.has_parts and (is_joining or hello.purpose in ("raft", "copy")):
        return Refusal("version", f"the caller {compatible_versions.lacks_parts(hello.version)}: upgrade it")
    # Such a command would also save a database as empty while it is being replaced, which needs upgraded members too.
    if own.sends_parts and hello.purpose == "copy" and not hello.dqlite_id:
        needed = compatible_versions.FIRST_WITH_PARTS
        return Refusal(
            "version", f"the command has version {hello.version}, but upgraded members need {needed} or later"
        )
    return None


def is_old_client(hello: Hello, refusal: Refusal) -> bool:
    """Return whether the refusal must be sent with `confinement.refuse_first_request` to reach the caller's user."""
    return refusal.code == "version" and hello.purpose == "client" and not hello.controller_id


def check_departed(hello: Hello, own: Answer, peer: Peer, departed: Collection[str]) -> Refusal | None:
    """Return a Refusal if the caller is a controller that has left permanently, or None if it may connect.

    A controller has left permanently if controller.conf lists it as departed, or if its certificate's authority was
    replaced. It may still connect as long as raft lists it as a member, because the quorum that removes it may need its
    vote. The certificate proves the controller id, but not the Dqlite id in the Hello, so raft must list a member with
    both ids. The leader that this node follows is a member too, although a new node's log does not show that yet.
    """
    if not peer.retired and peer.controller_id not in departed:
        return None
    is_member = any(m.dqlite_id == hello.dqlite_id and controller_of(m.name) == peer.controller_id for m in own.members)
    is_leader = own.leader == node_name(peer.controller_id, hello.dqlite_id)
    is_joining = hello.request is not None and hello.request.operation == "join"
    if (is_member or is_leader) and not is_joining:
        return None
    if peer.controller_id in departed:
        return Refusal("lost", f"member {peer.controller_id} has permanently left the cluster")
    return Refusal("lost", f"the authority that signed the certificate of {peer} was replaced")


def is_credible(hello: Hello, own: Answer, peer: Peer) -> bool:
    """Return whether the Hello can be trusted.

    It must match the certificate. If the certificate's authority was replaced, it must not announce a newer epoch.
    """
    return _find_false_claim(hello, peer) is None and not (peer.retired and newer_epoch(own.epoch, hello.epoch))


def _find_false_claim(hello: Hello, peer: Peer) -> str | None:
    if hello.controller_id and hello.controller_id != peer.controller_id:
        return f"the caller claims to be member {hello.controller_id}, but its certificate belongs to {peer}"
    if hello.purpose in ("raft", "copy", "membership", "drain", "program", "backup") and not hello.controller_id:
        return f"only members may use {hello.purpose}, and the caller did not identify its member"
    if hello.request is not None and hello.request.controller_id != peer.controller_id:
        return (
            f"the caller made a request for member {hello.request.controller_id}, but its certificate belongs to {peer}"
        )
    return None
