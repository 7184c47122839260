/* Shows that a node's loop makes progress, for lib/dbaccessor/member/watchdog.py, and sets the pace of its snapshots. */

#include <pthread.h>
#include <string.h>
#include <time.h>

#include "client.h"
#include "src/server.h"

/* The name of each node's VFS begins with this. */
#define NODE_VFS "dqlite-"

static _Atomic uint64_t openings;
static _Atomic clockid_t loop_clock;

/* libdqlite opens all its connections on the thread of its loop. */
static int note_opening(sqlite3 *db, char **error, const void *api)
{
	(void)error, (void)api;
	sqlite3_vfs *vfs = NULL;
	clockid_t clock;

	sqlite3_file_control(db, NULL, SQLITE_FCNTL_VFS_POINTER, &vfs);
	if (vfs != NULL && strncmp(vfs->zName, NODE_VFS, strlen(NODE_VFS)) == 0 &&
	    pthread_getcpuclockid(pthread_self(), &clock) == 0) {
		loop_clock = clock;
		openings++;
	}
	return SQLITE_OK;
}

/* Call this before the first node starts. */
EXPORT int dbaccessor_count_openings(void)
{
	return sqlite3_auto_extension((void (*)(void))note_opening);
}

/* Return how many connections the nodes of this process have opened. */
EXPORT uint64_t dbaccessor_openings(void)
{
	return openings;
}

/* Return the CPU clock of the loop that has opened the last one. */
EXPORT int dbaccessor_loop_clock(void)
{
	return loop_clock;
}

/* Like dqlite_node_set_snapshot_params, but any thread may call it until the node is destroyed. Raft reads each of the
 * two aligned words as a whole, whenever it considers a snapshot. `trailing` must not be 0. */
EXPORT void dbaccessor_pace_snapshots(dqlite_node *node, unsigned threshold, unsigned trailing)
{
	__atomic_store_n(&node->raft.snapshot.trailing, trailing, __ATOMIC_SEQ_CST);
	__atomic_store_n(&node->raft.snapshot.threshold, threshold, __ATOMIC_SEQ_CST);
}

/* Any thread may call this too. No database can be checkpointed while it is true. */
EXPORT bool dbaccessor_is_taking_snapshot(const dqlite_node *node)
{
	return __atomic_load_n(&node->raft.snapshot.pending.term, __ATOMIC_SEQ_CST) != 0;
}
