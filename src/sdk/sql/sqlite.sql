-- The tables of xcron's timers and SQL store, for SQLite. Copy this file into your migrations.
CREATE TABLE IF NOT EXISTS xcron_timers (id VARCHAR(255) PRIMARY KEY, token VARCHAR(32) NOT NULL,
  definition TEXT NOT NULL, due_ms BIGINT NOT NULL, arms INTEGER NOT NULL, check_ms BIGINT NOT NULL);
CREATE INDEX IF NOT EXISTS xcron_timers_check ON xcron_timers (check_ms);
CREATE TABLE IF NOT EXISTS xcron_runs (id VARCHAR(255) PRIMARY KEY, holder VARCHAR(32) NOT NULL,
  generation BIGINT NOT NULL, check_ms BIGINT NOT NULL);
CREATE INDEX IF NOT EXISTS xcron_runs_check ON xcron_runs (check_ms);
