"""`raft_model` with proxies and replicas. It runs the real `Indexes`, and the real rules of `local_reads.proof`.

It adds the details that those depend on. Messages are queued between a node and its proxy in both directions. A leader
persists its entries late, and loses unpersisted ones on restart. As in libdqlite, it counts replicas only for the index
that was just stored. Anything that a local read returns counts as acknowledged from then on, so every later read of
either kind must see it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from dbaccessor.client.local_reads import proof
from dbaccessor.dqlite.raft import file_format, protocol
from dbaccessor.dqlite.raft.read_index import Indexes, ReadIndex
from models.raft_model import Entry, Message, Server, World


@dataclass
class Member(Server):
    """One member.

    `stored` is how much of its log a leader has persisted. `replica` is replaced when the node starts.
    """

    indexes: Indexes = field(default_factory=Indexes)
    inbox: list[Message] = field(default_factory=list)
    outbox: list[Message] = field(default_factory=list)
    replica: list[Entry] = field(default_factory=list)
    stored: int = 0
    is_slow: bool = False

    def restart(self, leaves_out: str = "") -> None:
        if self.state == "leader":
            del self.log[max(self.stored, self.commit) :]
        super().restart(leaves_out)
        self.indexes, self.inbox, self.outbox, self.replica = self.new_indexes(), [], [], []

    def new_indexes(self) -> Indexes:
        return Indexes(lambda: self.commit)


def _name(number: int) -> str:
    return f"controller-{number}-{number + 1}"


def _on_the_wire(message: Message, most: int) -> protocol.Message:
    if message.kind == "have":
        return protocol.Message(protocol.APPEND_ENTRIES_RESULT, (message.term, 0, message.number), 0)
    before = max(1, len(message.log) - most)
    entries = message.log[before:]
    kinds = [word for e in entries for word in (e.term, 1 if e.voters is None else file_format.CHANGE)]
    head = message.term, before, message.log[before - 1].term, message.number, len(entries)
    return protocol.Message(protocol.APPEND_ENTRIES, (*head, *kinds), 0)


class ReplicaWorld(World):
    """A cluster with replicas."""

    def __init__(self, seed: int, voters: int | None = None, leaves_out: str = "") -> None:
        super().__init__(seed, voters, leaves_out)
        self.members = [Member(server.number, server.log) for server in self.servers]
        for member in self.members:
            member.indexes = member.new_indexes()
        self.servers = list(self.members)
        self._appliers: dict[int, Iterator[None]] = {}
        self._just_stored = 0

    def happen(self) -> None:
        super().happen()
        for member in self.members:
            if self.random.random() < (0.03 if member.is_slow else 0.003):
                member.is_slow = not member.is_slow
            if self.random.random() < (0.02 if member.is_slow else 0.9):
                self._pass_on(member)
            while member.inbox and self.random.random() < (0.02 if member.is_slow else 0.9):
                source = self.random.choice(member.inbox).source
                self._take(member, next(message for message in member.inbox if message.source == source))
            if member.state == "leader" and self.random.random() < (0.01 if member.is_slow else 0.2):
                self.store(member)
            if self.random.random() < 0.3 and next(self._appliers.get(member.number, iter(())), "over") == "over":
                self._appliers[member.number] = self.advance(member, *member.indexes.committed)

    def advance(self, member: Member, term: int, last: int) -> Iterator[None]:
        """Do what `member.replica.log_tail` does. The log may change between two steps."""
        replica, first, entries = member.replica, len(member.replica), []

        def agrees() -> bool:
            return last <= len(member.log) and (member.log[last - 1].term == term or self.leaves_out == "log matching")

        if last <= first or not (agrees() or self.leaves_out == "matching before reading"):
            return
        for index in range(first, last):
            entries += member.log[index : index + 1]
            if index % 8 == 0 or index >= last - 3:
                yield
        if len(entries) == last - first and (self.leaves_out != "matching before reading" or agrees()):
            replica += entries[len(replica) - first :]

    def replicate(self, leader: Member, entry: Entry, *others: Member) -> None:
        """Have these members store a new entry, and pass their acknowledgements through the leader's proxy."""
        leader.log.append(entry)
        for other in others:
            message = self._entries(leader, other)
            leader.indexes.record_sent(_on_the_wire(message, 1))
            self._receive(other, message)
            self.take_all(other)
            self._receive(leader, self.messages.pop())

    def store(self, leader: Member) -> None:
        leader.stored = self._just_stored = len(leader.log)
        self._commit(leader)

    def take_all(self, member: Member) -> None:
        while member.inbox:
            self._take(member, member.inbox[0])

    def _pass_on(self, member: Member) -> None:
        for message in member.outbox:
            member.indexes.record_sent(_on_the_wire(message, self.random.choice((0, 2, 4, 4))))
        self.messages += member.outbox
        member.outbox.clear()

    def _lead(self, leader: Server) -> None:
        assert isinstance(leader, Member)
        sent = len(self.messages)
        super()._lead(leader)
        leader.outbox += self.messages[sent:]
        del self.messages[sent:]

    def _count(self, server: Server) -> None:
        assert isinstance(server, Member)
        server.stored = len(server.log)
        super()._count(server)

    def _receive(self, server: Server, message: Message) -> None:
        assert isinstance(server, Member)
        server.listen(message, self.leaves_out)
        if message.kind in ("entries", "have"):
            server.indexes.record_received(_on_the_wire(message, 0))
        server.inbox.append(message)

    def _take(self, member: Member, message: Message) -> None:
        member.inbox.remove(message)
        is_news = message.kind == "have" and message.number > member.match.get(message.source, 0)
        self._just_stored = message.number if is_news else 0
        super()._receive(member, message)
        self._just_stored = 0

    def _commit(self, leader: Server) -> None:
        assert isinstance(leader, Member)
        index, self._just_stored = self._just_stored, 0
        have = {n for n, upto in {**leader.match, leader.number: leader.stored}.items() if upto >= index}
        is_majority = 2 * len(have & leader.voters) > len(leader.voters)
        if index > leader.commit and leader.log[index - 1].term == leader.term and is_majority:
            leader.commit = index
            self.acknowledged |= {entry.write for entry in leader.log[:index] if entry.write is not None}


def _changes(replica: list[Entry]) -> list[frozenset[int]]:
    return [entry.voters for entry in replica if entry.voters is not None]


def read_locally(world: ReplicaWorld, own: Member, leader: Member) -> Iterator[bool | None]:
    """Run several reads through one attachment to `own`'s replica. Yields None per step, and each read's verdict.

    `leader` can be any member, because a program's knowledge of the leader may be long out of date.
    """
    leaves_out, random, replica, starts = world.leaves_out, world.random, own.replica, own.starts
    if not (changes := _changes(replica)):
        return
    voters = frozenset(map(_name, changes[-1]))
    others = sorted(changes[-1] - {own.number, leader.number})
    others = random.sample(others, len(others))
    lacking = len(voters) // 2 + 1 - len(changes[-1] & {own.number, leader.number})
    asked = [leader, own, *(world.members[number] for number in others[: max(lacking, 0)])]
    terms: dict[str, int] = {}
    local_term = own.heard

    def position() -> int:
        is_withdrawn = own.starts != starts or len(_changes(replica)) != len(changes)
        return 0 if is_withdrawn else len(replica)

    for _ in range(8):
        yield from [None] * random.randint(0, 25)
        must, answer = set(world.acknowledged), ReadIndex()
        for member in random.sample(asked, len(asked)):
            yield from [None] * random.randint(0, 2)
            if leaves_out != "asking again" or _name(member.number) not in terms:
                terms[_name(member.number)] = member.heard
            if member is leader:
                answer = _weaken(leader, leader.indexes.report(leader.heard), leaves_out)
        if leaves_out == "the member's own term" and own is not leader:
            terms[_name(own.number)] = local_term
        if not answer.term or not _is_confirmed(answer.term, terms, voters, leaves_out):
            return
        if position() < answer.needed <= answer.commit:
            yield from world.advance(own, answer.term, answer.needed)
        if position() >= answer.needed or leaves_out == "waiting for the replica":
            seen = {entry.write for entry in replica if entry.write is not None}
            world.acknowledged |= seen
            yield must <= seen


def _weaken(leader: Member, answer: ReadIndex, leaves_out: str) -> ReadIndex:
    if leaves_out == "the leader's own disk":
        matches = [index for n, index in leader.match.items() if n in leader.voters - {leader.number}]
        has_majority = [i for i in matches if 2 * (1 + sum(other >= i for other in matches)) > len(leader.voters)]
        commit = max([answer.commit, *has_majority])
        return answer._replace(needed=max(answer.needed, commit), commit=commit)
    if leaves_out == "the log's end beside the commit index":
        return answer._replace(needed=max(answer.commit, 1))
    return answer


def _is_confirmed(term: int, terms: dict[str, int], voters: frozenset[str], leaves_out: str) -> bool:
    return leaves_out == "the voters' terms" or proof.is_confirmed(term, terms, voters)
