/* Shows raft's commit index, which libdqlite does not report. docs/contribute/read-proofs.md says how reads use it. */

#include "src/server.h"

_Static_assert(sizeof(raft_index) == sizeof(uint64_t), "Python declares the result as 64 bits");

/* Any thread may call this until the node is destroyed. Raft's thread writes the aligned word as a whole. */
__attribute__((visibility("default"))) raft_index dbaccessor_commit_index(const dqlite_node *node)
{
	return __atomic_load_n(&node->raft.commit_index, __ATOMIC_SEQ_CST);
}

/* The same holds for the index of the last entry on this node's disk, which is 0 while it installs a snapshot. */
__attribute__((visibility("default"))) raft_index dbaccessor_stored_index(const dqlite_node *node)
{
	return __atomic_load_n(&node->raft.last_stored, __ATOMIC_SEQ_CST);
}
