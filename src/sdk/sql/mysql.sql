-- The tables of xcron's timers and SQL store, for MySQL and MariaDB. Copy this file into your migrations.
CREATE TABLE IF NOT EXISTS xcron_timers (id VARCHAR(255) PRIMARY KEY, token VARCHAR(32) NOT NULL,
  definition TEXT NOT NULL, due_ms BIGINT NOT NULL, arms INTEGER NOT NULL, check_ms BIGINT NOT NULL,
  INDEX xcron_timers_check (check_ms)) ENGINE = InnoDB COLLATE = utf8mb4_bin;
CREATE TABLE IF NOT EXISTS xcron_runs (id VARCHAR(255) PRIMARY KEY, holder VARCHAR(32) NOT NULL,
  generation BIGINT NOT NULL, check_ms BIGINT NOT NULL,
  INDEX xcron_runs_check (check_ms)) ENGINE = InnoDB COLLATE = utf8mb4_bin;
