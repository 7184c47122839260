/* Shows why raft has stopped after a failed write, which libdqlite does not report. */

#include "src/server.h"

/* Returns NULL while no write has failed. Any thread may call this, and use the text, until the node is destroyed. */
__attribute__((visibility("default"))) const char *dbaccessor_disk_failure(const dqlite_node *node)
{
	return __atomic_load_n(&node->raft_io.failed, __ATOMIC_ACQUIRE) ? node->raft_io.failure : NULL;
}
