CREATE TABLE controller_agent (
    id INTEGER PRIMARY KEY,
    model TEXT NOT NULL,
    tag TEXT NOT NULL,
    controller_id TEXT NOT NULL,
    connected INTEGER NOT NULL,
    UNIQUE (model, tag, controller_id)
);
CREATE TABLE controller_agent_heartbeat (
    controller_id TEXT NOT NULL PRIMARY KEY,
    token TEXT NOT NULL,
    agents INTEGER NOT NULL
);
