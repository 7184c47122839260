/* Shows where raft's log ends, including entries that are neither stored nor sent yet, for member/stall_watch.py. */

#include "src/raft/log.h"
#include "src/server.h"

#define LOAD(field) __atomic_load_n(&(field), __ATOMIC_SEQ_CST)

/* Any thread may call this until the node is stopped. The fields are read one by one, so the result can be wrong if
 * the log is being resized or trimmed, when logLastIndex could fail an assertion. Use it only for monitoring. */
__attribute__((visibility("default"))) raft_index dbaccessor_last_index(const dqlite_node *node)
{
	const struct raft_log *log = node->raft.log;
	size_t front = LOAD(log->front);
	size_t back = LOAD(log->back);

	return LOAD(log->offset) + (front <= back ? back - front : LOAD(log->size) - front + back);
}
