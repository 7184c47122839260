/* See inputs.h. */

#include "inputs.h"

#include <string.h>
#include <time.h>

/* SQLite finds the supplier in the client data of this name. */
#define SUPPLIER "input_supplier"
/* SQLite counts milliseconds since the first Julian day. These are the beginning of 1970, and the end of 9999. */
#define JULIAN_1970 INT64_C(210866760000000)
#define JULIAN_MAX INT64_C(464269060799999)
/* This covers the ordinary drift of two clocks, even in a transaction of minutes. */
#define MAX_WAIT_MICROSECONDS 50000

struct playback {
	supplier *supply;
	int size;
	int position;
	unsigned char data[];
};

static int64_t read_clock(clockid_t clock)
{
	struct timespec now;
	clock_gettime(clock, &now);
	return now.tv_sec * INT64_C(1000000) + now.tv_nsec / 1000;
}

static int record(void *self, int input, void *value, int size)
{
	struct recording *recording = self;

	recording->used |= input;
	if (input == INPUT_CHANCE) {
		sqlite3_randomness(size, value);
	} else if (input == INPUT_TIME && recording->has_leaders_clock) {
		recording->latest_time = read_clock(CLOCK_MONOTONIC) + recording->clock_offset;
		*(sqlite3_int64 *)value = JULIAN_1970 + recording->latest_time / 1000;
	} else {
		return false;
	}
	if (recording->size + size <= MAX_RECORDED_BYTES) {
		memcpy(recording->data + recording->size, value, (size_t)size);
	}
	recording->size += size;
	return true;
}

int inputs_record(sqlite3 *db, struct recording *recording)
{
	recording->supply = record;
	recording->latest_time = 0;
	return inputs_take_from(db, &recording->supply);
}

static int play(void *self, int input, void *value, int size)
{
	struct playback *playback = self;

	if (input == INPUT_TIME_ZONE || size > playback->size - playback->position) {
		return false;
	}
	memcpy(value, playback->data + playback->position, (size_t)size);
	playback->position += size;
	/* SQLite's arithmetic trusts the clock to stay within this range. */
	return input != INPUT_TIME || (*(sqlite3_int64 *)value > 0 && *(sqlite3_int64 *)value <= JULIAN_MAX);
}

int inputs_play(sqlite3 *db, const void *data, int size)
{
	struct playback *playback = sqlite3_malloc64(sizeof *playback + (size_t)size);

	if (playback == NULL) {
		return SQLITE_NOMEM;
	}
	*playback = (struct playback){ .supply = play };
	if (data != NULL) {
		playback->size = size;
		memcpy(playback->data, data, (size_t)size);
	}
	return sqlite3_set_clientdata(db, SUPPLIER, playback, sqlite3_free);
}

int inputs_take_from(sqlite3 *db, supplier **supply)
{
	return sqlite3_set_clientdata(db, SUPPLIER, supply, NULL);
}

void inputs_generate(enum input input, void *value, int size)
{
	if (input == INPUT_TIME) {
		*(sqlite3_int64 *)value = JULIAN_1970 + inputs_present_time() / 1000;
	} else {
		sqlite3_randomness(size, value);
	}
}

void inputs_stop(sqlite3 *db)
{
	sqlite3_set_clientdata(db, SUPPLIER, NULL, NULL);
}

int64_t inputs_present_time(void)
{
	return read_clock(CLOCK_REALTIME);
}

bool inputs_wait_for(int64_t time)
{
	int64_t now = inputs_present_time();

	if (time > now && time - now <= MAX_WAIT_MICROSECONDS) {
		struct timespec pause = { .tv_nsec = (time - now) * 1000 };
		nanosleep(&pause, NULL);
		now = inputs_present_time();
	}
	return time <= now;
}
