CREATE TABLE controller_job_package (
    name TEXT NOT NULL PRIMARY KEY,
    state TEXT,
    change_id TEXT NOT NULL
);
CREATE TABLE controller_job_wheel (
    sha256 TEXT NOT NULL,
    part INTEGER NOT NULL,
    content BLOB NOT NULL,
    PRIMARY KEY (sha256, part)
);
CREATE TABLE controller_job_setting (
    job TEXT NOT NULL,
    name TEXT NOT NULL,
    value TEXT NOT NULL,
    PRIMARY KEY (job, name)
);
CREATE TABLE controller_job (
    changed INTEGER PRIMARY KEY AUTOINCREMENT,
    name TEXT NOT NULL,
    model TEXT NOT NULL,
    state TEXT NOT NULL,
    UNIQUE (name, model)
);
