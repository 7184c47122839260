/* Gives a connection the time zone of its client, for the modifiers 'localtime' and 'utc'.
 * lib/dbaccessor/sql/time_zone.py encodes the zone. */

#pragma once

#include <sqlite3.h>
#include <stdbool.h>

struct time_zone;

/* Replace the connection's time zone. Return SQLite's result code, which is SQLITE_RANGE for an invalid zone. */
int time_zone_set(sqlite3 *db, const void *periods, int size);

/* Return NULL if the connection uses this process's time zone. The result is valid until the next `time_zone_set`. */
const struct time_zone *time_zone_of(sqlite3 *db);

/* Either zone may be NULL. */
bool time_zone_equals(const struct time_zone *first, const struct time_zone *second);
