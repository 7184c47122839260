/*
 * The elections of three voters: unpatched libdqlite's rules, and every message that the proxies make, change or hold back.
 * tests/unit/dbaccessor/dqlite/raft/test_election_model.py lets spin check that no term has two leaders.
 *
 * The model allows more than reality does, so what is safe here is safe there:
 * - It has no clock. Every timeout can end at any moment.
 * - A message that was sent stays in the network. It arrives at any later moment, twice, or never. This covers all that
 *   a proxy drops or holds back: repeats, stale connections, dead links.
 * - It has no logs. They only make a node refuse a request, which is the same here as a lost request.
 * - A pre-vote can always succeed. It casts no vote, and neither does the proxy's `connection_probe`. A refused one can
 *   move a node into a later term (patch 0022), as a vote request that it refuses does.
 *
 * The engine has no exception for the target of a handover (patch 0020). With aliases, that exception never applies, so
 * the model with aliases is also one of the engine, and of a mixed cluster: the engine asks under the same alias (0021).
 *
 * It leaves out changes of members, which member_changes.pml has, and disks that lose data.
 *
 * Set with -D:
 *   ID_1, ID_2, ID_3  the candidate's id in each node's vote requests (patch 0021)
 *   LAST_TERM         the search ends with this term
 */

#define NONE 0
#define ID_IN_REQUEST(c) ((c) == 1 -> ID_1 : ((c) == 2 -> ID_2 : ID_3))

mtype = { FOLLOWER, CANDIDATE, LEADER };
mtype = { PLAIN, DISRUPTING }; /* A node hears a DISRUPTING request even while it has a leader. */

typedef Node {
    byte term = 1;
    byte voted_for;
    mtype state = FOLLOWER;
    bool has_leader = true; /* Also true for the leader itself. */
    byte transferee;        /* The target of a handover that this node has begun. It outlasts the leadership. */
};
Node node[4]; /* The ids are 1, 2 and 3. */

/* The messages of one term that are in the network. */
typedef Sent {
    mtype request[4]; /* RequestVote, by candidate. */
    bool grant[4];    /* The vote of another node, by candidate. With the candidate's own vote, it is a majority. */
    byte leader;      /* The sender of AppendEntries. */
};
Sent sent[LAST_TERM + 1];

#define me node[id]

inline step_down() {
    me.state = FOLLOWER;
    me.has_leader = false
}

/* recvEnsureMatchingTerms. A follower does not forget its leader here. */
inline see_term(t) {
    if
    :: t > me.term ->
        me.term = t;
        me.voted_for = NONE;
        if :: me.state != FOLLOWER -> step_down() :: else fi
    :: else
    fi
}

/* electionStart */
inline start_election(kind) {
    me.term++;
    me.voted_for = id;
    me.state = CANDIDATE;
    me.has_leader = false;
    sent[me.term].request[id] = kind
}

/* recvRequestVote and electionVote. The last condition for a vote is libdqlite's `is_transferee`. */
inline receive_request(c, t) {
    if
    :: c != id && (sent[t].request[c] == DISRUPTING || sent[t].request[c] == PLAIN && !me.has_leader) ->
        see_term(t);
        if
        :: me.voted_for == NONE || me.voted_for == ID_IN_REQUEST(c) || me.transferee == ID_IN_REQUEST(c) ->
            me.voted_for = ID_IN_REQUEST(c);
            sent[t].grant[c] = true
        :: else
        fi
    :: else
    fi
}

/* recvAppendEntries, and the end of recvMessage */
inline receive_entries(t) {
    if
    :: sent[t].leader != NONE && sent[t].leader != id ->
        see_term(t);
        me.state = FOLLOWER;
        me.has_leader = true;
        me.transferee = (me.transferee == sent[t].leader -> NONE : me.transferee)
    :: else
    fi
}

proctype voter(byte id) {
    byte t;
    do
    /* Timeouts (tick.c). The first two together are a restart, which keeps only the term and the vote. */
    :: d_step { step_down() }
    :: d_step { me.transferee = NONE }
    :: d_step { me.state == FOLLOWER && !me.has_leader && me.term < LAST_TERM -> start_election(PLAIN) }
    :: d_step { me.state == CANDIDATE && me.term < LAST_TERM -> start_election(sent[me.term - 1].request[id]) }

    /* raft_transfer, with which every kind of handover begins. */
    :: d_step { me.state == LEADER && me.transferee == NONE -> me.transferee = id % 3 + 1 }
    :: d_step { me.state == LEADER && me.transferee == NONE -> me.transferee = (id + 1) % 3 + 1 }

    /* TimeoutNow, from the leader or as the proxy's `lead_now`, under any condition. */
    :: d_step { me.state == FOLLOWER && me.has_leader && me.term < LAST_TERM -> start_election(DISRUPTING) }

    /* A later term, from any answer or as the proxy's `losing_vote_request`, whose empty log never gets the vote. */
    :: d_step { me.term < LAST_TERM -> t = me.term + 1; see_term(t); t = 0 }

    /* recvRequestVoteResult */
    :: d_step {
        me.state == CANDIDATE && sent[me.term].grant[id] ->
        assert(sent[me.term].leader == NONE);
        me.state = LEADER;
        me.has_leader = true;
        sent[me.term].leader = id
    }

    /* The other messages. A node refuses those of earlier terms. */
    :: atomic {
        t = me.term;
        do :: t < LAST_TERM -> t++ :: break od;
        if
        :: d_step { receive_request(id % 3 + 1, t); t = 0 }
        :: d_step { receive_request((id + 1) % 3 + 1, t); t = 0 }
        :: d_step { receive_entries(t); t = 0 }
        fi
    }
    od
}

init {
    atomic {
        node[1].state = LEADER;
        node[1].voted_for = 1;
        sent[1].leader = 1;
        run voter(1); run voter(2); run voter(3)
    }
}
