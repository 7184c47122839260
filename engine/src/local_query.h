/* What local_transaction.c uses of local_query.c, which describes these functions. */

#pragma once

#include <sqlite3.h>

#define EXPORT __attribute__((visibility("default")))

struct handle;

EXPORT int dbaccessor_query_run(struct handle *h, const unsigned char *request, int max_rows);
sqlite3 *local_query_database(struct handle *h);
sqlite3_stmt *local_query_last_statement(struct handle *h);
