CREATE TABLE controller_event (
    number INTEGER PRIMARY KEY,
    id TEXT NOT NULL UNIQUE,
    time TEXT NOT NULL,
    kind TEXT NOT NULL,
    actor TEXT NOT NULL,
    controller_id TEXT NOT NULL,
    text TEXT NOT NULL
);
CREATE TABLE controller_event_baseline (
    subject TEXT NOT NULL PRIMARY KEY,
    state TEXT NOT NULL
);
