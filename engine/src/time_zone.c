/* See time_zone.h. */

#include "time_zone.h"

#include <stdint.h>
#include <string.h>

#include "src/lib/byte.h"

/* SQLite finds the zone in the client data of this name. */
#define CLIENT_DATA "time_zone"
#define MAX_PERIODS 1024
#define MAX_OFFSET_SECONDS (2 * 86400)

/* The offset from UTC that applies from this Unix time until the next period starts. */
struct period {
	int64_t start;
	int64_t offset_seconds;
};

struct time_zone {
	int (*find_offset)(const void *self, sqlite3_int64 time); /* SQLite calls this. */
	size_t count;
	struct period periods[];
};

static int find_offset(const void *self, sqlite3_int64 time)
{
	const struct time_zone *zone = self;
	size_t n = zone->count - 1;

	while (n > 0 && zone->periods[n].start > time) {
		n--;
	}
	return (int)zone->periods[n].offset_seconds;
}

int time_zone_set(sqlite3 *db, const void *periods, int size)
{
	size_t count = (size_t)size / sizeof(struct period);

	if (periods == NULL || count == 0 || count > MAX_PERIODS || (size_t)size % sizeof(struct period) != 0) {
		return SQLITE_RANGE;
	}
	struct time_zone *zone = sqlite3_malloc64(sizeof *zone + (size_t)size);
	if (zone == NULL) {
		return SQLITE_NOMEM;
	}
	*zone = (struct time_zone){ find_offset, count };
	memcpy(zone->periods, periods, (size_t)size);
	for (struct period *period = zone->periods; period < zone->periods + count; period++) {
		period->start = (int64_t)ByteFlipLe64((uint64_t)period->start);
		period->offset_seconds = (int64_t)ByteFlipLe64((uint64_t)period->offset_seconds);
		if (period->offset_seconds < -MAX_OFFSET_SECONDS || period->offset_seconds > MAX_OFFSET_SECONDS) {
			sqlite3_free(zone);
			return SQLITE_RANGE;
		}
	}
	return sqlite3_set_clientdata(db, CLIENT_DATA, zone, sqlite3_free);
}

const struct time_zone *time_zone_of(sqlite3 *db)
{
	return sqlite3_get_clientdata(db, CLIENT_DATA);
}

bool time_zone_equals(const struct time_zone *first, const struct time_zone *second)
{
	if (first == NULL || second == NULL) {
		return first == second;
	}
	return first->count == second->count &&
	       memcmp(first->periods, second->periods, first->count * sizeof(struct period)) == 0;
}
