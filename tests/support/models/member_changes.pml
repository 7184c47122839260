/*
 * Changes of voters among four nodes: libdqlite's rules, and those of lib/dbaccessor/member/leader/change_gate.py.
 * tests/unit/dbaccessor/dqlite/raft/test_election_model.py lets spin check that no committed entry can be lost.
 *
 * - An election is one step, and each has a term of its own. elections.pml shows that a term has only one leader.
 * - A leader goes on until it hears of a later term, and its entries reach each node at any moment, or never.
 * - An acknowledgement arrives at once.
 * - A change gives one node the vote, or takes it. Adding or removing a node without a vote changes no majority.
 * - Any time can pass between the gate's check and the change. This covers a promotion that waits for its member.
 *
 * The engine checks for the commit in the same step in which it appends the change (patch 0023).
 * That is the case here in which no time passes.
 *
 * It leaves out the election of a sole voter, and disks that lose data.
 *
 * Set with -D:
 *   AWAITS_COMMIT  1 if the gate waits for a commit in the leader's term
 *   HOLDS_VOTES    1 if no vote request leaves a node during its change
 *   VOTERS         the number of voters at the start
 *   LAST_TERM      the search ends with this term, but checks each node that could win the next
 *   CHANGES        the search ends with this many changes
 */

#define NODES 4
#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define COUNT(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define IS_MAJORITY(set, voters) (2 * COUNT((set) & (voters)) > COUNT(voters))

/* All entries that were ever appended, numbered in that order. A log is known by its last entry. */
typedef Entry {
    byte term;
    byte log;    /* The set of this entry and all entries before it. */
    byte change; /* The latest change in that log. It counts at once, committed or not. */
    byte voters;
};
Entry entry[LAST_TERM + CHANGES];
byte entries = 1, changes, last_term = 1;
byte committed; /* The latest committed entry. */

typedef Node {
    byte term = 1;
    byte last;
    bool leads;
    bool has_committed; /* An entry of the term in which it leads now. */
    bool is_changing;   /* The gate has let a change pass, which the node has not read yet. */
};
Node node[NODES];

hidden byte e, n, nodes, wins_without_a_committed_entry;

#define me node[id]
#define tip entry[me.last]
#define NODES_WITH(condition) (condition(0) | condition(1) << 1 | condition(2) << 2 | condition(3) << 3)
/* electionVote: a node votes only for a log that is as new as its own. */
#define MAY_VOTE(v) \
    (entry[node[v].last].term < tip.term || entry[node[v].last].term == tip.term && node[v].last <= me.last)
#define HAS_STORED(v) (node[v].term == me.term && HAS(entry[node[v].last].log, e))

inline see_term(who) {
    node[who].term = me.term;
    node[who].leads = false;
    node[who].has_committed = false
}

/* replicationQuorum counts only entries of the leader's term, and by the leader's latest voters. */
inline commit() {
    for (e : 0 .. me.last) {
        nodes = NODES_WITH(HAS_STORED);
        if
        :: entry[e].term == me.term && IS_MAJORITY(nodes, tip.voters) ->
            assert(HAS(entry[e].log, committed) || HAS(entry[committed].log, e));
            committed = (e > committed -> e : committed);
            me.has_committed = true
        :: else
        fi
    }
}

/* `changed` is the set of nodes that get or lose the vote. */
inline append(changed) {
    entry[entries].term = me.term;
    entry[entries].log = tip.log | BIT(entries);
    entry[entries].change = (changed -> entries : tip.change);
    entry[entries].voters = tip.voters ^ changed;
    me.last = entries;
    entries++;
    commit()
}

/* convertToLeader appends a barrier entry. */
inline win(votes) {
    last_term++;
    me.term = last_term;
    for (n : 0 .. NODES - 1) {
        if :: HAS(votes, n) -> see_term(n) :: else fi
    }
    me.leads = true;
    append(0)
}

proctype member(byte id) {
    byte other, choice;
end:
    do
    /* A node that can win an election has every committed entry. */
    :: d_step {
        HAS(tip.voters, id) && !HAS(tip.log, committed) ->
        nodes = NODES_WITH(MAY_VOTE);
        wins_without_a_committed_entry = IS_MAJORITY(nodes, tip.voters);
        assert(!wins_without_a_committed_entry)
    }

    /* An election. `choice` is the set of nodes that vote. The followers begin alike, so one of them stands for all. */
    :: atomic {
        last_term < LAST_TERM && HAS(tip.voters, id) && !(HOLDS_VOTES && me.is_changing) &&
        (last_term > 1 || id < 2 || id >= VOTERS) ->
        select(choice : 1 .. 15);
        d_step {
            nodes = NODES_WITH(MAY_VOTE) & tip.voters;
            if
            :: HAS(choice, id) && (choice & nodes) == choice && COUNT(choice) == COUNT(tip.voters) / 2 + 1 ->
                win(choice)
            :: else
            fi;
            choice = 0
        }
    }

    /* AppendEntries, up to the entry `choice`. It replaces what contradicts it. */
    :: atomic {
        me.leads ->
        select(other : 0 .. 3);
        if
        :: node[other].term <= me.term && !HAS(entry[node[other].last].log, me.last) -> select(choice : 1 .. me.last)
        :: else
        fi;
        d_step {
            if
            :: HAS(tip.log, choice) && !HAS(entry[node[other].last].log, choice) ->
                see_term(other);
                node[other].last = choice;
                commit()
            :: else
            fi;
            other = 0;
            choice = 0
        }
    }

    /* The gate. */
    :: d_step { me.leads && changes < CHANGES && (me.has_committed || !AWAITS_COMMIT) -> me.is_changing = true }

    /* The node reads the change, and checks what membershipCanChangeConfiguration checks. */
    :: atomic {
        me.is_changing ->
        select(other : 0 .. 3);
        d_step {
            if
            :: me.leads && HAS(entry[committed].log, tip.change) && other != id && changes < CHANGES ->
                changes++;
                append(BIT(other))
            :: else
            fi;
            me.is_changing = false;
            other = 0
        }
    }
    od
}

init {
    atomic {
        entry[0].term = 1;
        entry[0].log = BIT(0);
        entry[0].voters = BIT(VOTERS) - 1;
        node[0].leads = true;
        node[0].has_committed = true;
        run member(0); run member(1); run member(2); run member(3)
    }
}
