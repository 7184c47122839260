/* The recipe appends this file to sqlite3.c, so it sees SQLite's own declarations. */

/* Like sqlite3_get_autocommit, but does not wait for the connection's mutex, which an endless statement never
 * releases. */
int dbaccessor_peek_autocommit(sqlite3 *db)
{
	return __atomic_load_n(&db->autoCommit, __ATOMIC_SEQ_CST);
}

/* Return the memory of the main database's page cache during a write transaction, and 0 outside one. This takes no
 * lock and allocates nothing, so the allocator may call it on the thread that runs the connection's statement.
 *
 * A database can have many private transactions, so their pages count as ordinary memory. */
sqlite3_int64 dbaccessor_written_bytes(sqlite3 *db)
{
	Btree *btree = db->aDb[0].pBt;
	if (sqlite3BtreeTxnState(btree) != SQLITE_TXN_WRITE || db->isPrivate) {
		return 0;
	}
	Pager *pager = sqlite3BtreePager(btree);
	sqlite3_int64 page_bytes = pager->pageSize + pager->nExtra + sizeof(PgHdr) + sizeof(PgHdr1);
	return page_bytes * sqlite3PcachePagecount(pager->pPCache);
}

/* Return whether COMMIT may write a page of the main database. A virtual table can keep its changes until then. */
int dbaccessor_has_changes(sqlite3 *db)
{
	return sqlite3BtreePager(db->aDb[0].pBt)->eState >= PAGER_WRITER_CACHEMOD || db->nVTrans > 0;
}

/* Return whether COMMIT would fail on a deferred foreign key. SQLITE_DBSTATUS_DEFERRED_FKS misses a negative count,
 * which arises when the transaction gives a parent to rows that had none before it. */
int dbaccessor_violates_deferred_keys(sqlite3 *db)
{
	return db->nDeferredCons + db->nDeferredImmCons != 0;
}

/* Return the size of the main database, as its open read transaction sees it. */
sqlite3_int64 dbaccessor_database_bytes(sqlite3 *db)
{
	Btree *btree = db->aDb[0].pBt;
	return (sqlite3_int64)sqlite3BtreeLastPage(btree) * sqlite3BtreeGetPageSize(btree);
}

/* Copy bytes of the main database, as its open read transaction sees them. They must lie within one page. */
int dbaccessor_read_database(sqlite3 *db, void *buffer, int size, sqlite3_int64 offset)
{
	Pager *pager = sqlite3BtreePager(db->aDb[0].pBt);
	DbPage *page;
	if (offset % pager->pageSize + size > pager->pageSize) {
		return SQLITE_IOERR_READ;
	}
	int code = sqlite3PagerGet(pager, (Pgno)(offset / pager->pageSize + 1), &page, PAGER_GET_READONLY);
	if (code == SQLITE_OK) {
		memcpy(buffer, (char *)sqlite3PagerGetData(page) + offset % pager->pageSize, size);
		sqlite3PagerUnref(page);
	}
	return code;
}

/* Return whether the main database's first page had these bytes when this connection last read it. This only looks at
 * the cache, where the page stays after its transaction has ended. */
int dbaccessor_cached_header_has(sqlite3 *db, int offset, const void *bytes, int size)
{
	PCache *cache = sqlite3BtreePager(db->aDb[0].pBt)->pPCache;
	sqlite3_pcache_page *entry = sqlite3PcacheFetch(cache, 1, 0);
	if (entry == 0) {
		return 0;
	}
	PgHdr *page = sqlite3PcacheFetchFinish(cache, 1, entry);
	int is_equal = memcmp((char *)page->pData + offset, bytes, size) == 0;
	sqlite3PcacheRelease(page);
	return is_equal;
}

/* Within a pre-update hook, return whether SQLite has drawn the new rowid at random, as the largest one is taken. */
int dbaccessor_has_random_rowid(sqlite3 *db)
{
	return db->pPreUpdate->op == SQLITE_INSERT && db->pPreUpdate->pCsr->useRandomRowid;
}

/* Return whether the running statement is one that a module runs for another statement. */
int dbaccessor_is_nested(sqlite3 *db)
{
	return db->nVdbeExec > 1;
}

/* Pass `take` the numbers on which this connection bases its query plans, table by table, and in any order of tables.
 * A connection reads the statistics only with the schema, so those of two connections can differ after an ANALYZE. */
void dbaccessor_list_estimates(sqlite3 *db, void (*take)(void *, int root_page, int position, int value), void *context)
{
	Schema *schema = db->aDb[0].pSchema;
	take(context, 0, 0, schema->schema_cookie);
	for (HashElem *element = sqliteHashFirst(&schema->tblHash); element != 0; element = sqliteHashNext(element)) {
		const Table *table = sqliteHashData(element);
		int position = 0;
		if (!IsOrdinaryTable(table)) {
			continue;
		}
		take(context, table->tnum, position++, table->nRowLogEst);
		take(context, table->tnum, position++, table->szTabRow);
		take(context, table->tnum, position++, table->tabFlags & TF_HasStat1);
		for (const Index *index = table->pIndex; index != 0; index = index->pNext) {
			take(context, table->tnum, position++, index->tnum);
			take(context, table->tnum, position++, index->szIdxRow);
			take(context, table->tnum, position++,
			     index->hasStat1 | index->bUnordered << 1 | index->noSkipScan << 2);
			for (int column = 0; column <= index->nKeyCol; column++) {
				take(context, table->tnum, position++, index->aiRowLogEst[column]);
			}
		}
	}
}

/* What a statement's effect can depend on, besides the database and its values. The client's overlay.py has the same. */
#define DEPENDS_ON_CONNECTION 1
#define DEPENDS_ON_HOST 2
#define DEPENDS_ON_MODULE 4
#define DEPENDS_ON_FTS5 8

/* The result of these follows from their arguments and from inputs, which src/inputs.c sees. */
static int depends_only_on_inputs(const FuncDef *function)
{
	static void (*const known[])(sqlite3_context *, int, sqlite3_value **) = {
		randomFunc,   randomBlob,   juliandayFunc, unixepochFunc, dateFunc,  timeFunc,
		datetimeFunc, strftimeFunc, timediffFunc,  ctimeFunc,	  cdateFunc, ctimestampFunc,
	};
	for (int n = 0; n < ArraySize(known); n++) {
		if (function->xSFunc == known[n]) {
			return 1;
		}
	}
	return 0;
}

static int dependencies_of_function(const FuncDef *function)
{
	if ((function->funcFlags & SQLITE_FUNC_BUILTIN) == 0) {
		return DEPENDS_ON_HOST;
	}
	/* C libraries round their last digit differently. */
	if (function->xSFunc == math1Func || function->xSFunc == math2Func || function->xSFunc == logFunc) {
		return DEPENDS_ON_HOST;
	}
	/* The triggers of a watch call this. A transaction runs on the replica only if the leader has the same build. */
	if (function->xSFunc == compileoptionusedFunc) {
		return 0;
	}
	int is_constant = (function->funcFlags & (SQLITE_FUNC_CONSTANT | SQLITE_FUNC_SLOCHNG)) == SQLITE_FUNC_CONSTANT;
	int is_aggregate = function->xFinalize != 0;
	return is_constant || is_aggregate || depends_only_on_inputs(function) ? 0 : DEPENDS_ON_CONNECTION;
}

static int dependencies_of_collation(const CollSeq *collation)
{
	int is_built_in = collation == 0 || collation->xCmp == binCollFunc || collation->xCmp == nocaseCollatingFunc ||
			  collation->xCmp == rtrimCollFunc;
	return is_built_in ? 0 : DEPENDS_ON_HOST;
}

/* A module runs statements of its own, which the bytecode does not show. Those for JSON have none. */
static int dependencies_of_module(const Module *module)
{
	static const char *const json[] = { "json_each", "json_tree", "jsonb_each", "jsonb_tree" };
	for (int n = 0; n < ArraySize(json); n++) {
		if (sqlite3StrICmp(module->zName, json[n]) == 0) {
			return 0;
		}
	}
	return sqlite3StrICmp(module->zName, "fts5") == 0 ? DEPENDS_ON_FTS5 : DEPENDS_ON_MODULE;
}

static int dependencies_of_program(const VdbeOp *ops, int count, int is_write)
{
	int found = 0;
	for (const VdbeOp *op = ops; op < ops + count; op++) {
		if (op->opcode == OP_VUpdate || (is_write && op->opcode == OP_VOpen)) {
			found |= dependencies_of_module(op->p4.pVtab->pMod);
		} else if (op->p4type == P4_FUNCCTX) {
			found |= dependencies_of_function(op->p4.pCtx->pFunc);
		} else if (op->p4type == P4_FUNCDEF) {
			found |= dependencies_of_function(op->p4.pFunc);
		} else if (op->p4type == P4_COLLSEQ) {
			found |= dependencies_of_collation(op->p4.pColl);
		} else if (op->p4type == P4_KEYINFO) {
			for (int field = 0; field < op->p4.pKeyInfo->nAllField; field++) {
				found |= dependencies_of_collation(op->p4.pKeyInfo->aColl[field]);
			}
		}
	}
	return found;
}

/* Read a statement's bytecode, which contains all defaults, views, triggers and foreign key actions that it can reach. */
int dbaccessor_dependencies(sqlite3_stmt *statement)
{
	const Vdbe *machine = (const Vdbe *)statement;
	int found = dependencies_of_program(machine->aOp, machine->nOp, !machine->readOnly);
	for (const SubProgram *trigger = machine->pProgram; trigger != 0; trigger = trigger->pNext) {
		found |= dependencies_of_program(trigger->aOp, trigger->nOp, !machine->readOnly);
	}
	return found;
}

static int has_or_fail(const VdbeOp *ops, int count)
{
	for (const VdbeOp *op = ops; op < ops + count; op++) {
		int is_halt = op->opcode == OP_Halt || op->opcode == OP_HaltIfNull;
		if ((is_halt && op->p2 == OE_Fail) || (op->opcode == OP_VUpdate && op->p5 == OE_Fail)) {
			return 1;
		}
	}
	return 0;
}

/* Return whether a statement that has violated a constraint within a transaction has certainly left no change. */
int dbaccessor_is_undone(sqlite3_stmt *statement, int has_changed_rows)
{
	int has_module = dbaccessor_dependencies(statement) & (DEPENDS_ON_MODULE | DEPENDS_ON_FTS5);
	if (!has_changed_rows && !has_module) {
		return 1;
	}
	const Vdbe *machine = (const Vdbe *)statement;
	int may_keep_changes = !machine->usesStmtJournal || has_or_fail(machine->aOp, machine->nOp);
	for (const SubProgram *trigger = machine->pProgram; trigger != 0; trigger = trigger->pNext) {
		may_keep_changes |= has_or_fail(trigger->aOp, trigger->nOp);
	}
	return !may_keep_changes;
}

/* Return whether pages may be overwritten now. An open cursor would keep pointers into their former content. */
static int may_replace_pages(sqlite3 *db)
{
	Btree *btree = db->aDb[0].pBt;
	return !db->autoCommit && sqlite3BtreeTxnState(btree) == SQLITE_TXN_WRITE && btree->pBt->pCursor == 0;
}

/* Store the size in the header, and raise the schema cookie, so that no connection keeps its root page numbers. */
static int update_header(sqlite3 *db, Pgno page_count, u32 old_cookie)
{
	BtShared *shared = db->aDb[0].pBt->pBt;
	int code = sqlite3PagerWrite(shared->pPage1->pDbPage);
	if (code == SQLITE_OK) {
		shared->nPage = page_count;
		put4byte(shared->pPage1->aData + 28, page_count);
		put4byte(shared->pPage1->aData + 40, old_cookie + 1);
		db->mDbFlags |= DBFLAG_SchemaChange; /* A rollback then discards the parsed schema. */
	}
	return code;
}

static int overwrite_page(BtShared *shared, Pgno number, const u8 *content)
{
	DbPage *page;
	int code = sqlite3PagerGet(shared->pPager, number, &page, 0);
	if (code != SQLITE_OK) {
		return code;
	}
	code = sqlite3PagerWrite(page);
	if (code == SQLITE_OK) {
		memcpy(sqlite3PagerGetData(page), content, shared->pageSize);
		((MemPage *)sqlite3PagerGetExtra(page))->isInit = 0;
	}
	sqlite3PagerUnref(page);
	return code;
}

/* Overwrite or append `count` pages of the main database. The content of the lock page is ignored.
 *
 * Return SQLITE_MISUSE if this would leave a gap, which a node cannot store. Return SQLITE_FORMAT for a header with
 * another page size, journal mode or text encoding, because open connections would not notice that change. */
int dbaccessor_write_pages(sqlite3 *db, sqlite3_int64 first, int count, const unsigned char *content)
{
	BtShared *shared = db->aDb[0].pBt->pBt;
	if (!may_replace_pages(db) || first < 1 || count < 1) {
		return SQLITE_MISUSE;
	}
	Pgno lock_page = PENDING_BYTE_PAGE(shared);
	Pgno page_count = shared->nPage;
	const u8 *header = shared->pPage1->aData;
	if (first > page_count + 1 + (page_count + 1 == lock_page)) {
		return SQLITE_MISUSE;
	}
	if (first == 1 && (memcmp(content, header, 20) != 0 || memcmp(content + 56, header + 56, 4) != 0)) {
		return SQLITE_FORMAT;
	}
	u32 cookie = get4byte(header + 40);
	int code = update_header(db, page_count, cookie); /* Now the second call cannot fail. */
	if (code != SQLITE_OK) {
		return code;
	}
	for (Pgno number = (Pgno)first; number < first + count && code == SQLITE_OK; number++) {
		if (number != lock_page) {
			code = overwrite_page(shared, number, content + (number - first) * shared->pageSize);
			page_count = code == SQLITE_OK && number > page_count ? number : page_count;
		}
	}
	update_header(db, page_count, cookie);
	return code;
}

/* Cut the main database off after this many pages. */
int dbaccessor_truncate_pages(sqlite3 *db, sqlite3_int64 count)
{
	BtShared *shared = db->aDb[0].pBt->pBt;
	if (!may_replace_pages(db) || count < 1 || count > shared->nPage || count == PENDING_BYTE_PAGE(shared)) {
		return SQLITE_MISUSE;
	}
	shared->bDoTruncate = 1;
	shared->incrVacuum = 1; /* The commit must not apply the auto_vacuum mode of the former content. */
	return update_header(db, (Pgno)count, get4byte(shared->pPage1->aData + 40));
}

/* See patches/sqlite/0040. Return false, and change nothing, while a write transaction is open. */
int dbaccessor_set_private(sqlite3 *db, int is_private)
{
	for (int n = 0; n < db->nDb; n++) {
		if (sqlite3BtreeTxnState(db->aDb[n].pBt) == SQLITE_TXN_WRITE) {
			return 0;
		}
	}
	db->isPrivate = sqlite3BtreePager(db->aDb[0].pBt)->isPrivate = is_private != 0;
	return 1;
}

/* See patches/sqlite/0041. `choose` gets the table's root page. */
void dbaccessor_choose_rowids(sqlite3 *db, int (*choose)(void *, sqlite3_stmt *, unsigned, sqlite3_int64 *), void *data)
{
	db->xNewRowid = choose;
	db->pNewRowidArg = data;
}

/* Return the version of the schema that the connection has loaded. */
unsigned dbaccessor_schema_version(sqlite3 *db)
{
	return (unsigned)db->aDb[0].pSchema->schema_cookie;
}

/* Return whether this running statement uses the database, and is not one that a module or a function runs. */
int dbaccessor_is_callers_access(sqlite3_stmt *statement)
{
	const Vdbe *machine = (const Vdbe *)statement;
	return machine->bIsReader && machine->db->nVdbeExec == 1 && machine->db->pParse == 0;
}

/* The first parameter has the number 0. */
sqlite3_value *dbaccessor_bound_value(sqlite3_stmt *statement, int number)
{
	return &((Vdbe *)statement)->aVar[number];
}

/* Return the extended result code of a statement that has just halted. A query changes 0 rows. */
int dbaccessor_outcome(sqlite3_stmt *statement, const char **message, sqlite3_int64 *changed_rows)
{
	const Vdbe *machine = (const Vdbe *)statement;
	*message = machine->rc == SQLITE_OK || machine->zErrMsg == 0 ? "" : machine->zErrMsg;
	*changed_rows = machine->changeCntOn ? machine->db->nChange : 0;
	return machine->rc;
}

static int has_volatile_function(const VdbeOp *ops, int count)
{
	/* Modules overload functions with ephemeral ones, and our own are direct-only. */
	const u32 repeatable = SQLITE_FUNC_BUILTIN | SQLITE_FUNC_CONSTANT | SQLITE_FUNC_EPHEM | SQLITE_FUNC_DIRECT;
	for (const VdbeOp *op = ops; op < ops + count; op++) {
		if (op->opcode == OP_Function && (op->p4.pCtx->pFunc->funcFlags & repeatable) == 0) {
			return 1;
		}
	}
	return 0;
}

/* Return whether the statement can call a function that is neither built in nor deterministic, such as Django's RAND. */
int dbaccessor_is_volatile(sqlite3_stmt *statement)
{
	const Vdbe *machine = (const Vdbe *)statement;
	int is_volatile = has_volatile_function(machine->aOp, machine->nOp);
	for (const SubProgram *trigger = machine->pProgram; trigger != 0; trigger = trigger->pNext) {
		is_volatile |= has_volatile_function(trigger->aOp, trigger->nOp);
	}
	return is_volatile;
}

/* Return whether this SQL function's statement is the only one that runs, and does not use the database. Only then may
 * the function end a transaction or roll back to a savepoint. An R-Tree's open blob handle does not count as running. */
int dbaccessor_is_lone_call(sqlite3_context *context)
{
	return context->pVdbe->db->nVdbeExec == 1 && !context->pVdbe->bIsReader;
}
