/* The recipe appends this file to sqlite3.c, so it sees SQLite's own declarations. */

/* Like sqlite3_get_autocommit, but does not wait for the connection's mutex, which an endless statement never
 * releases. */
int dbaccessor_peek_autocommit(sqlite3 *db)
{
	return __atomic_load_n(&db->autoCommit, __ATOMIC_SEQ_CST);
}

/* Return the memory of the main database's page cache during a write transaction, and 0 outside one. This takes no
 * lock and allocates nothing, so the allocator may call it on the thread that runs the connection's statement. */
sqlite3_int64 dbaccessor_written_bytes(sqlite3 *db)
{
	Btree *btree = db->aDb[0].pBt;
	if (sqlite3BtreeTxnState(btree) != SQLITE_TXN_WRITE) {
		return 0;
	}
	Pager *pager = sqlite3BtreePager(btree);
	sqlite3_int64 page_bytes = pager->pageSize + pager->nExtra + sizeof(PgHdr) + sizeof(PgHdr1);
	return page_bytes * sqlite3PcachePagecount(pager->pPCache);
}
