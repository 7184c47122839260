/* Entries that a node has loaded at its start share one buffer. Two requests hold some of them while the log is
 * trimmed. AddressSanitizer reports if that buffer is freed too early, twice, or never. */

#include "src/raft/log.h"

#define ENTRIES 4

int main(void)
{
	struct raft_log *log = logInit();
	char *batch = raft_calloc(ENTRIES, 1);
	struct raft_entry *first, *second;
	unsigned first_count, second_count;

	for (int n = 0; n < ENTRIES; n++) {
		logAppend(log, 1, RAFT_COMMAND, (struct raft_buffer){ batch + n, 1 }, false, batch);
	}
	logAcquire(log, 1, &first, &first_count);
	logAcquire(log, 3, &second, &second_count);
	logSnapshot(log, ENTRIES, 0);
	logRelease(log, 1, first, first_count);
	int content = *(char *)second[0].buf.base;
	logRelease(log, 3, second, second_count);
	logClose(log);
	return content;
}
