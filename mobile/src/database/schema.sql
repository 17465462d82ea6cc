-- Format 1. Keys are relative to the prefix. Version 0 means that the key does not exist.

CREATE TABLE device (
    id TEXT NOT NULL,
    prefix BLOB NOT NULL,
    resume_token BLOB NOT NULL DEFAULT x'',
    synced_at_ms INTEGER
);

-- The cluster's records as of the resume token. Local writes reach this table only through the feed.
CREATE TABLE records (
    key BLOB NOT NULL UNIQUE,
    version INTEGER NOT NULL,
    expires_at_ms INTEGER NOT NULL,
    used INTEGER NOT NULL DEFAULT 0, -- logical time of the last local use
    value BLOB                       -- NULL: evicted
);
CREATE INDEX eviction_order ON records (used) WHERE length(value) > 0;

-- Local writes, which hide the records of their keys. Of a key's writes, reads see the one in the lowest stage.
CREATE TABLE writes (
    id INTEGER PRIMARY KEY,
    key BLOB NOT NULL,
    stage INTEGER NOT NULL,   -- 0: queued, 1: in flight, 2: applied, but not yet received from the feed
    version INTEGER NOT NULL, -- the version that the write is based on, or in stage 2 its own
    base BLOB,                -- the value that the write is based on, unless evicted
    value BLOB,               -- NULL: a delete
    UNIQUE (key, stage)
);
CREATE INDEX queue_order ON writes (stage);
CREATE INDEX base_eviction_order ON writes (id) WHERE length(base) > 0;

-- The batch of the writes in stage 1. At most one row.
CREATE TABLE batch (id TEXT NOT NULL, marker_version INTEGER NOT NULL);

CREATE TABLE conflicts (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    key BLOB NOT NULL,
    outcome TEXT NOT NULL,
    reason TEXT,
    local BLOB,
    server BLOB
);

-- The bytes that count towards the size cap.
CREATE TABLE usage (bytes INTEGER NOT NULL);
INSERT INTO usage VALUES (0);

CREATE TRIGGER record_inserted AFTER INSERT ON records BEGIN
    UPDATE usage SET bytes = bytes + ifnull(length(new.value), 0);
END;
CREATE TRIGGER record_updated AFTER UPDATE OF value ON records BEGIN
    UPDATE usage SET bytes = bytes + ifnull(length(new.value), 0) - ifnull(length(old.value), 0);
END;
CREATE TRIGGER record_deleted AFTER DELETE ON records BEGIN
    UPDATE usage SET bytes = bytes - ifnull(length(old.value), 0);
END;
CREATE TRIGGER write_inserted AFTER INSERT ON writes BEGIN
    UPDATE usage SET bytes = bytes + length(new.key) + ifnull(length(new.base), 0) + ifnull(length(new.value), 0);
END;
CREATE TRIGGER write_updated AFTER UPDATE OF base, value ON writes BEGIN
    UPDATE usage SET bytes = bytes + ifnull(length(new.base), 0) + ifnull(length(new.value), 0)
                                   - ifnull(length(old.base), 0) - ifnull(length(old.value), 0);
END;
CREATE TRIGGER write_deleted AFTER DELETE ON writes BEGIN
    UPDATE usage SET bytes = bytes - length(old.key) - ifnull(length(old.base), 0) - ifnull(length(old.value), 0);
END;
CREATE TRIGGER conflict_inserted AFTER INSERT ON conflicts BEGIN
    UPDATE usage SET bytes = bytes + length(new.key) + ifnull(length(new.local), 0) + ifnull(length(new.server), 0);
END;
CREATE TRIGGER conflict_deleted AFTER DELETE ON conflicts BEGIN
    UPDATE usage SET bytes = bytes - length(old.key) - ifnull(length(old.local), 0) - ifnull(length(old.server), 0);
END;
