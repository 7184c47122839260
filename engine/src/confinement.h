#pragma once

#include <sqlite3.h>

/* Define the SQL function of confinement.c on a node's connection. Return SQLite's result code. */
int confinement_define(sqlite3 *db);
