// Runs the SQL statements for the SDK's tables, as described in doc/reference/timers.md, on the application's own connections.
import { type Begin, runStatement, supervise, type Watchdog } from "./deadlines.js";
import { DatabaseSetupError } from "./errors.js";
import type { Database, Pipeline, Value } from "./sql.js";
import { hasCode, ISOLATION_ALREADY_SET, mentions, MISSING_TABLE, WRITE_CONFLICT } from "./sql-errors.js";
import { decode, isRecord, sleep } from "./util.js";

/** The key of PostgreSQL's advisory lock that all SDKs hold while they create a table: "xcron" in ASCII. */
const CREATE_LOCK = 517097549678;
const CONFLICT_RETRIES_MAX = 5;
/** The limit for each step of creating a table. At startup, an ORM may still be loading, or the database waking up. */
const CREATE_STEP_MAX_MS = 60_000;

/** A row as the adapter returns it. */
type Cells = Record<string, unknown>;

/** The columns that every SDK table has. `check_ms` is when background work should next look at the row. */
interface Keyed {
  id: string;
  check_ms: number;
}

export class Table<Tx, Row extends Keyed> {
  readonly #types: [keyof Row & string, string][];
  readonly #columns: string;
  readonly #assignments: string;
  #setsIsolation: boolean;
  /** Whether the adapter has been seen to report how many rows a statement changed. */
  #countsRows = false;

  constructor(
    readonly database: Database<Tx>,
    readonly name: string,
    types: Record<Exclude<keyof Row, keyof Keyed>, string>,
  ) {
    if (!/^[a-z_][a-z0-9_]{0,49}$/.test(name)) {
      throw new TypeError("a table's name has up to 50 lower-case letters, digits and underscores");
    }
    if (!["postgresql", "mysql", "sqlite"].includes(database.dialect)) {
      throw new TypeError("pass an adapter such as postgres(pool) or fromPrisma(prisma, dialect), or your own Database");
    }
    this.#types = Object.entries({ ...types, check_ms: "BIGINT" }) as [keyof Row & string, string][];
    this.#columns = ["id", ...this.#types.map(([column]) => column)].join(", ");
    this.#assignments = this.#types.map(([column]) => `${column} = ?`).join(", ");
    this.#setsIsolation = database.dialect === "postgresql";
  }

  /** Like `database.transaction`, with a deadline for each step. */
  transaction<T>(work: (tx: Tx, watchdog: Watchdog) => Promise<T>, pipeline?: Pipeline, stepMaxMs?: number): Promise<T> {
    const begin: Begin<Tx> = (inner, own) => this.database.transaction(inner, { ...own, pipeline });
    return supervise(this.database, begin, work, stepMaxMs);
  }

  /**
   * Runs a transaction that holds only the SDK's own statements, and repeats it after a conflict.
   * In PostgreSQL it uses READ COMMITTED, because serializable reads here could abort the application's transactions.
   */
  async runInternal<T>(work: (tx: Tx) => Promise<T>, stepMaxMs?: number): Promise<T> {
    const isolated = async (tx: Tx): Promise<T> => {
      if (this.#setsIsolation) await this.run(tx, "SET LOCAL transaction_isolation = 'read committed'");
      return work(tx);
    };

    for (let retries = 0; ; retries++) {
      try {
        return await this.transaction(isolated, undefined, stepMaxMs);
      } catch (error) {
        if (retries === CONFLICT_RETRIES_MAX) throw error;
        // The isolation level cannot be set if the adapter has already run a query, so stop trying.
        if (hasCode(error, ISOLATION_ALREADY_SET)) this.#setsIsolation = false;
        else if (hasCode(error, WRITE_CONFLICT)) await sleep(Math.random() * 10 * 2 ** retries);
        else throw error;
      }
    }
  }

  /** Like `runInternal`, for work that only reads, and therefore need not wait for SQLite's write lock. */
  runReadOnly<T>(work: (tx: Tx) => Promise<T>, stepMaxMs?: number): Promise<T> {
    const begin = this.database.readOnlyTransaction?.bind(this.database);
    return begin ? supervise(this.database, begin, work, stepMaxMs) : this.runInternal(work, stepMaxMs);
  }

  /**
   * Creates the table unless it exists. Checks the catalog first, because even `CREATE INDEX IF NOT EXISTS` waits for
   * all writers and blocks new ones.
   */
  async create(): Promise<void> {
    const { dialect } = this.database;
    const exists = {
      postgresql: `WHERE to_regclass('${this.name}') IS NOT NULL`,
      mysql: `FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '${this.name}'`,
      sqlite: `FROM sqlite_master WHERE name = '${this.name}'`,
    }[dialect];
    const found = await this.runReadOnly((tx) => this.run(tx, `SELECT 1 AS found ${exists}`), CREATE_STEP_MAX_MS);
    if (found.length > 0) return;

    await this.runInternal(async (tx) => {
      if (dialect === "postgresql") await this.run(tx, `SELECT 1 AS locked FROM pg_advisory_xact_lock(${CREATE_LOCK})`);
      for (const statement of this.#schema()) await this.run(tx, statement);
    }, CREATE_STEP_MAX_MS);
  }

  /**
   * Throws unless `tx` is in a transaction. A pool, or a connection without `BEGIN`, would commit each statement
   * separately.
   */
  async requireTransaction(tx: Tx): Promise<void> {
    if (await this.hasTransaction(tx)) return;

    throw new DatabaseSetupError(
      "the connection has no transaction, so this would not commit with your writes: use database.transaction()",
    );
  }

  async hasTransaction(tx: Tx): Promise<boolean> {
    if (this.database.isTransaction) return this.database.isTransaction(tx);
    if (this.database.isKnownTransaction?.(tx)) return true;

    const fails = (statement: string, expected: RegExp): Promise<boolean> =>
      this.run(tx, statement).then(
        () => false,
        (error: unknown) => {
          if (mentions(error, expected)) return true;
          throw error;
        },
      );

    if (this.database.dialect === "postgresql") {
      // LOCK TABLE fails outside a transaction. The probe is harmless, because the next write takes this lock anyway.
      return !(await fails(`LOCK TABLE ${this.name} IN ROW EXCLUSIVE MODE`, /25P01|transaction blocks/));
    }
    if (this.database.dialect === "mysql") {
      await this.run(tx, "SAVEPOINT xcron");
      return !(await fails("RELEASE SAVEPOINT xcron", /ER_SP_DOES_NOT_EXIST|does not exist/));
    }

    if (await fails("BEGIN", /within a transaction/)) return true;
    await this.run(tx, "ROLLBACK");
    return false;
  }

  /**
   * Locks and returns the stored row with the same id, inserting the given row if there is none. Waits for any other
   * transaction that is writing this id.
   */
  async lock(tx: Tx, row: Row): Promise<Row> {
    return (await this.lockAndEvaluate(tx, row)).stored;
  }

  /** Like `lock`. In PostgreSQL, the same statement also returns the value of `expression`, which saves a round trip. */
  async lockAndEvaluate(tx: Tx, row: Row, expression?: string): Promise<{ stored: Row; value: string | undefined }> {
    const { dialect } = this.database;
    const values = [row.id, ...this.#values(row)];
    const insert = `INSERT INTO ${this.name} (${this.#columns}) VALUES (${markers(values)})`;
    const extra = dialect === "postgresql" && expression ? `, ${expression} AS extra` : "";

    let found: Cells | undefined;
    if (dialect === "mysql") {
      await this.run(tx, `${insert} ON DUPLICATE KEY UPDATE check_ms = check_ms`, values);
      // FOR UPDATE reads the latest row. A plain SELECT would read the transaction's snapshot, which may be outdated.
      [found] = await this.run(tx, `SELECT ${this.#columns} FROM ${this.name} WHERE id = ? FOR UPDATE`, [row.id]);
    } else {
      const upsert = `${insert} ON CONFLICT (id) DO UPDATE SET check_ms = ${this.name}.check_ms`;
      [found] = await this.run(tx, `${upsert} RETURNING ${this.#columns}${extra}`, values);
    }
    if (!found) throw new TypeError("a Database's `query` must return an array of rows, as objects");

    const stored = this.#parse(found);
    if (stored.id === row.id) return { stored, value: extra ? textOf(cellOf(found, "extra", values.length)) : undefined };

    const remedy = `ALTER TABLE ${this.name} CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin`;
    throw new DatabaseSetupError(`the database confuses the keys "${row.id}" and "${stored.id}". In MySQL, run: ${remedy}`);
  }

  /** Sets PostgreSQL's lock timeout until the transaction ends. Unlike `set_config`, this pins no connection of a proxy. */
  async setLockTimeout(tx: Tx, duration: string): Promise<void> {
    if (!/^\w+$/.test(duration)) throw new TypeError(`"${duration}" is not a lock timeout`);
    await this.run(tx, `SET LOCAL lock_timeout = '${duration}'`);
  }

  async read(tx: Tx, ids: string[], suffix = ""): Promise<Row[]> {
    return ids.length === 0 ? [] : this.#select(tx, `id IN (${markers(ids)})${suffix}`, ids);
  }

  /** Locks and returns the rows with these ids, skipping any that another transaction has locked. */
  async tryLock(tx: Tx, ids: string[]): Promise<Row[]> {
    if (this.database.dialect !== "sqlite") return this.read(tx, ids, " FOR UPDATE SKIP LOCKED");
    // SQLite has no row locks. This delete matches nothing, but takes the write lock of the whole database.
    await this.delete(tx, "");
    return this.read(tx, ids);
  }

  due(tx: Tx, beforeMs: number, limit: number): Promise<Row[]> {
    return this.#select(tx, `check_ms < ? ORDER BY check_ms LIMIT ${limit}`, [beforeMs]);
  }

  async update(tx: Tx, row: Row): Promise<void> {
    await this.run(tx, `UPDATE ${this.name} SET ${this.#assignments} WHERE id = ?`, [...this.#values(row), row.id]);
  }

  /** Updates integer columns of many locked rows in one statement. */
  async updateNumbers(tx: Tx, rows: Row[], columns: (keyof Row & string)[]): Promise<void> {
    if (rows.length === 0) return;

    const ids = rows.map(({ id }) => id);
    const assignments = columns.map((column) => {
      const cases = rows.map((row) => `WHEN ? THEN ${Number(row[column])}`);
      return `${column} = CASE id ${cases.join(" ")} END`;
    });

    // MySQL would scan a small table, and wait there for the rows that handlers have locked.
    const table = this.database.dialect === "mysql" ? `${this.name} FORCE INDEX (PRIMARY)` : this.name;
    const statement = `UPDATE ${table} SET ${assignments.join(", ")} WHERE id IN (${markers(ids)})`;
    await this.run(tx, statement, [...columns.flatMap(() => ids), ...ids]);
  }

  /** Overwrites the row `id` with a row that has another id. */
  async replace(tx: Tx, id: string, row: Row): Promise<void> {
    const statement = `UPDATE ${this.name} SET id = ?, ${this.#assignments} WHERE id = ?`;
    const result = await this.#query(tx, statement, [row.id, ...this.#values(row), id]);
    this.#countsRows = affectedRows(result) === 1;
  }

  async delete(tx: Tx, id: string): Promise<void> {
    await this.run(tx, `DELETE FROM ${this.name} WHERE id = ?`, [id]);
  }

  /** Deletes a row, and returns whether it existed. */
  async deleteIfPresent(tx: Tx, id: string): Promise<boolean> {
    if (this.database.dialect === "postgresql") {
      // The statement is a SELECT because TypeORM returns the rows of a DELETE in another shape.
      const statement = `WITH deleted AS (DELETE FROM ${this.name} WHERE id = ? RETURNING id) SELECT id FROM deleted`;
      return (await this.run(tx, statement, [id])).length > 0;
    }

    if (this.#countsRows) return affectedRows(await this.#query(tx, `DELETE FROM ${this.name} WHERE id = ?`, [id])) === 1;

    const exists = (await this.read(tx, [id])).length > 0;
    if (exists) await this.delete(tx, id);
    return exists;
  }

  /** Returns the value of an SQL expression as text. NULL becomes the empty text. */
  async evaluate(tx: Tx, expression: string, from = ""): Promise<string> {
    return firstCell(await this.run(tx, `SELECT ${expression} AS result ${from}`)) ?? "";
  }

  /** Runs a statement whose parameters are written `?`, and returns its rows. */
  async run(tx: Tx, statement: string, values: Value[] = []): Promise<Cells[]> {
    const rows = await this.#query(tx, statement, values);
    return Array.isArray(rows) ? (rows as Cells[]) : [];
  }

  /** Returns the error of a statement, with the remedy if the table is missing. */
  explain(cause: unknown): unknown {
    if (!hasCode(cause, MISSING_TABLE) && !mentions(cause, /42P01|ER_NO_SUCH_TABLE|no such table/)) return cause;

    const schema = this.#schema().join(";\n");
    return new DatabaseSetupError(`the table ${this.name} is missing. Create it with:\n${schema};`, { cause });
  }

  #values(row: Row): Value[] {
    return this.#types.map(([column]) => row[column] as Value);
  }

  async #select(tx: Tx, condition: string, values: Value[]): Promise<Row[]> {
    const rows = await this.run(tx, `SELECT ${this.#columns} FROM ${this.name} WHERE ${condition}`, values);
    return rows.map((row) => this.#parse(row));
  }

  #schema(): string[] {
    const columns = this.#types.map(([column, type]) => `, ${column} ${type} NOT NULL`).join("");
    const create = `CREATE TABLE IF NOT EXISTS ${this.name} (id VARCHAR(255) PRIMARY KEY${columns}`;
    return this.database.dialect === "mysql"
      ? [`${create}, INDEX ${this.name}_check (check_ms)) ENGINE = InnoDB COLLATE = utf8mb4_bin`]
      : [`${create})`, `CREATE INDEX IF NOT EXISTS ${this.name}_check ON ${this.name} (check_ms)`];
  }

  #parse(row: Cells): Row {
    const columns = [["id", "VARCHAR"] as const, ...this.#types].map(([column, type], position) => {
      const cell = cellOf(row, column, position);
      const value = type.includes("INT") ? Number(textOf(cell)) : textOf(cell);
      if (cell === undefined || Number.isNaN(value)) throw new TypeError(`a Database's \`query\` returned a row without ${column}`);
      return [column, value];
    });
    return Object.fromEntries(columns) as Row;
  }

  async #query(tx: Tx, statement: string, values: Value[]): Promise<unknown> {
    let count = 0;
    const text = this.database.dialect === "postgresql" ? statement.replaceAll("?", () => `$${++count}`) : statement;

    try {
      return await runStatement(this.database, tx, text, values);
    } catch (error) {
      throw this.explain(error);
    }
  }
}

/** Returns the first value of the first row as text, if there is a row. NULL becomes the empty text. */
export function firstCell([row]: unknown[]): string | undefined {
  return isRecord(row) ? textOf(Object.values(row)[0] ?? "") : undefined;
}

/** A driver may rename columns, as from `due_ms` to `dueMs` or `DUE_MS`. As a last resort, the position identifies one. */
function cellOf(row: Cells, column: string, position: number): unknown {
  if (column in row) return row[column];

  const letters = (name: string): string => name.toLowerCase().replaceAll(/[^a-z]/g, "");
  const cells = Object.entries(row);
  return (cells.find(([name]) => letters(name) === letters(column)) ?? cells[position])?.[1];
}

/** A BIGINT may come as a string or a bigint, and text with a binary collation as bytes. */
export function textOf(cell: unknown): string {
  return cell instanceof Uint8Array ? decode(cell) : String(cell);
}

/** Reads the count that `mysql2` returns for a write. */
function affectedRows(result: unknown): unknown {
  return isRecord(result) ? result.affectedRows : undefined;
}

function markers(values: unknown[]): string {
  return values.map(() => "?").join(", ");
}
