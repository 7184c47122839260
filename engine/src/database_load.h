/* The statistics of each database. Call these on the thread of the loop. */

#pragma once

#include "src/leader.h"

/* Define the SQL function with which a client reports a conflict. Return SQLite's result code. */
int database_load_set_up(struct leader *leader);
/* Call this when a statement has ended, before its client is answered. */
void database_load_note_statement(struct exec *exec);
