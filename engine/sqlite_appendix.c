/* The recipe appends this file to sqlite3.c, so it sees SQLite's own declarations. */

/* Like sqlite3_get_autocommit, but does not wait for the connection's mutex, which an endless statement never
 * releases. */
int dbaccessor_peek_autocommit(sqlite3 *db)
{
	return __atomic_load_n(&db->autoCommit, __ATOMIC_SEQ_CST);
}
