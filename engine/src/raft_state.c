/* Shows that an error, such as a failed allocation, has stopped raft. libdqlite then just reports no leader. */

#include "src/server.h"

/* Any thread may call this until the node is destroyed. */
__attribute__((visibility("default"))) bool dbaccessor_raft_has_stopped(const dqlite_node *node)
{
	return __atomic_load_n(&node->raft.state, __ATOMIC_SEQ_CST) == RAFT_UNAVAILABLE;
}
