CREATE TABLE controller_job_run (
    number INTEGER PRIMARY KEY,
    name TEXT NOT NULL,
    model TEXT NOT NULL,
    id TEXT NOT NULL DEFAULT '',
    request TEXT NOT NULL DEFAULT '',
    slot REAL,
    last_slot REAL,
    attempt INTEGER NOT NULL DEFAULT 0,
    controller TEXT NOT NULL DEFAULT '',
    started REAL,
    ended REAL,
    outcome TEXT NOT NULL,
    is_routine INTEGER NOT NULL DEFAULT 0,
    reason TEXT NOT NULL DEFAULT '',
    output TEXT NOT NULL DEFAULT ''
);
CREATE INDEX controller_job_run_kind ON controller_job_run (name, model, outcome, is_routine);
