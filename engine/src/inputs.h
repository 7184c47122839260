/* The *inputs* of a statement are the times and the random bytes that it asks for while it runs. A transaction on the
 * replica records those of its writes, and the leader repeats the writes with them. The same bytecode on the same rows
 * asks in the same order, so a recording is only the values, one after another. The digest of the changes checks that.
 *
 * A time is the number of microseconds since 1970. */

#pragma once

#include <sqlite3.h>
#include <stdbool.h>
#include <stdint.h>

#define MAX_RECORDED_BYTES (64 << 10)

/* As in engine/patches/sqlite/0002. */
enum input { INPUT_TIME = 1, INPUT_CHANCE = 2, INPUT_TIME_ZONE = 4 };

/* SQLite asks this first. If it returns 0 instead of filling `value`, SQLite uses its own source. */
typedef int supplier(void *self, int input, void *value, int size);

/* Python owns this memory. */
struct recording {
	supplier *supply;
	int64_t clock_offset; /* The leader's time, less this machine's monotonic clock. */
	int64_t latest_time;
	/* Reset these two before each statement. If `size` exceeds `data`, the recording is incomplete. */
	int64_t size;
	int used; /* The sum of the kinds of input. */
	bool has_leaders_clock;
	unsigned char data[MAX_RECORDED_BYTES];
};

/* Record the inputs of this connection from now on. Return SQLite's result code. */
int inputs_record(sqlite3 *db, struct recording *recording);

/* Give the connection's next statements these inputs, until `inputs_stop`. Return SQLite's result code. */
int inputs_play(sqlite3 *db, const void *data, int size);
/* Or ask this function, which gets its own address as `self`. */
int inputs_take_from(sqlite3 *db, supplier **supply);
void inputs_stop(sqlite3 *db);

/* Fill `value` with this machine's time or with random bytes, as SQLite would. */
void inputs_generate(enum input input, void *value, int size);

int64_t inputs_present_time(void);

/* Return whether this machine's clock has reached `time`. This waits for one that is only a moment away. */
bool inputs_wait_for(int64_t time);
