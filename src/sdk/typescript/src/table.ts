// Runs the SQL statements for the SDK's tables, as described in doc/timers.md, on the application's own connections.
import { BusyError, DatabaseSetupError, XcronError } from "./errors.js";
import type { Database, Value } from "./sql.js";
import { hasCode, ISOLATION_ALREADY_SET, LOCK_TIMEOUT, mentions, MISSING_TABLE, WRITE_CONFLICT } from "./sql-errors.js";
import { decode, sleep } from "./util.js";

/** The key of PostgreSQL's advisory lock that all SDKs hold while they create a table: "xcron" in ASCII. */
const CREATE_LOCK = 517097549678;
const CONFLICT_RETRIES_MAX = 5;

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

  /** Like `database.transaction`, but fails if that resolves before `work` has, as Knex does after `tx.rollback()`. */
  async transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T> {
    const results: T[] = [];
    await this.database.transaction(async (tx) => results.push(await work(tx)));
    if (results.length === 0) throw new XcronError("the transaction was committed or rolled back before its work ended");
    return results.at(-1) as T;
  }

  /**
   * Runs a transaction that holds only the SDK's own statements, and repeats it after a conflict.
   * In PostgreSQL it uses READ COMMITTED, because serializable reads here could abort the application's transactions.
   */
  async runInternal<T>(work: (tx: Tx) => Promise<T>): Promise<T> {
    for (let retries = 0; ; retries++) {
      try {
        return await this.transaction(async (tx) => {
          if (this.#setsIsolation) await this.#run(tx, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
          return work(tx);
        });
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
  runReadOnly<T>(work: (tx: Tx) => Promise<T>): Promise<T> {
    return this.database.readOnlyTransaction?.(work) ?? this.runInternal(work);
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
    if ((await this.runReadOnly((tx) => this.#run(tx, `SELECT 1 AS found ${exists}`))).length > 0) return;
    await this.runInternal(async (tx) => {
      if (dialect === "postgresql") await this.#run(tx, `SELECT 1 AS locked FROM pg_advisory_xact_lock(${CREATE_LOCK})`);
      for (const statement of this.#schema()) await this.#run(tx, statement);
    });
  }

  /**
   * Throws unless `tx` is in a transaction. A pool, or a connection without `BEGIN`, would commit each statement
   * separately.
   */
  async requireTransaction(tx: Tx): Promise<void> {
    const fails = (statement: string, expected: RegExp): Promise<boolean> =>
      this.#run(tx, statement).then(
        () => false,
        (error: unknown) => {
          if (mentions(error, expected)) return true;
          throw error;
        },
      );
    if (this.database.isTransaction) {
      if (this.database.isTransaction(tx)) return;
    } else if (this.database.dialect === "postgresql") {
      // LOCK TABLE fails outside a transaction. The probe is harmless, because the next write takes this lock anyway.
      if (!(await fails(`LOCK TABLE ${this.name} IN ROW EXCLUSIVE MODE`, /25P01|transaction blocks/))) return;
    } else if (this.database.dialect === "mysql") {
      await this.#run(tx, "SAVEPOINT xcron");
      if (!(await fails("RELEASE SAVEPOINT xcron", /ER_SP_DOES_NOT_EXIST|does not exist/))) return;
    } else {
      if (await fails("BEGIN", /within a transaction/)) return;
      await this.#run(tx, "ROLLBACK");
    }
    throw new DatabaseSetupError(
      "the connection has no transaction, so this would not commit with your writes: use database.transaction()",
    );
  }

  /**
   * Locks and returns the stored row with the same id, inserting the given row if there is none. Waits for any other
   * transaction that is writing this id.
   */
  async lock(tx: Tx, row: Row): Promise<Row> {
    const values = [row.id, ...this.#values(row)];
    const insert = `INSERT INTO ${this.name} (${this.#columns}) VALUES (${markers(values)})`;
    let rows: Row[];
    if (this.database.dialect === "mysql") {
      await this.#run(tx, `${insert} ON DUPLICATE KEY UPDATE check_ms = check_ms`, values);
      // FOR UPDATE reads the latest row. A plain SELECT would read the transaction's snapshot, which may be outdated.
      rows = await this.read(tx, [row.id], " FOR UPDATE");
    } else {
      const upsert = `${insert} ON CONFLICT (id) DO UPDATE SET check_ms = ${this.name}.check_ms`;
      rows = await this.#rows(tx, `${upsert} RETURNING ${this.#columns}`, values);
    }
    if (!rows[0]) throw new TypeError("a Database's `query` must return an array of rows, as objects");
    if (rows[0].id === row.id) return rows[0];
    const remedy = `ALTER TABLE ${this.name} CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin`;
    throw new DatabaseSetupError(`the database confuses the keys "${row.id}" and "${rows[0].id}". In MySQL, run: ${remedy}`);
  }

  /**
   * Like `lock`, but throws `BusyError` after waiting one second for the lock, or on a write conflict. Later statements
   * keep the usual lock timeout.
   */
  async lockPromptly(tx: Tx, row: Row): Promise<Row> {
    const { dialect } = this.database;
    const lock = (): Promise<Row> => this.lock(tx, row).catch(throwAsBusy);
    if (dialect === "sqlite") return lock();
    const setting = dialect === "mysql" ? "@@innodb_lock_wait_timeout" : "current_setting('lock_timeout')";
    const [found] = await this.#run(tx, `SELECT ${setting} AS setting`);
    const usual = String(Object.values(found ?? {})[0]);
    if (dialect === "mysql") {
      await this.#run(tx, "SET SESSION innodb_lock_wait_timeout = 1");
      return lock().finally(() => this.#run(tx, `SET SESSION innodb_lock_wait_timeout = ${Number(usual)}`));
    }
    // If locking fails, `lock_timeout` needs no reset here, because PostgreSQL's rollback restores it.
    await this.#run(tx, "SET LOCAL lock_timeout = '1s'");
    const locked = await lock();
    await this.#run(tx, "SELECT set_config('lock_timeout', ?, true)", [usual]);
    return locked;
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
    await this.#run(tx, `UPDATE ${this.name} SET ${this.#assignments} WHERE id = ?`, [...this.#values(row), row.id]);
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
    await this.#run(tx, statement, [...columns.flatMap(() => ids), ...ids]);
  }

  /**
   * A shortcut for `lockPromptly` and `replace` that takes one statement instead of five. Returns the row as it was.
   * Does nothing unless the row has the `expected` values, is not locked, and is in PostgreSQL: InnoDB would take a gap
   * lock for a missing row.
   */
  async tryReplace(tx: Tx, expected: Partial<Row> & { id: string }, row: Row): Promise<Row | undefined> {
    if (this.database.dialect !== "postgresql") return undefined;

    const conditions = Object.keys(expected).map((column) => `${column} = ?`);
    const select = `SELECT ${this.#columns} FROM ${this.name} WHERE ${conditions.join(" AND ")} FOR UPDATE SKIP LOCKED`;
    const update = `UPDATE ${this.name} SET id = ?, ${this.#assignments} FROM found WHERE ${this.name}.id = found.id`;
    const statement = `WITH found AS (${select}), moved AS (${update} RETURNING 1) SELECT * FROM found`;

    const values = [...Object.values<Value>(expected), row.id, ...this.#values(row)];
    return (await this.#rows(tx, statement, values).catch(throwAsBusy))[0];
  }

  /** Overwrites the row `id` with a row that has another id. */
  async replace(tx: Tx, id: string, row: Row): Promise<void> {
    const statement = `UPDATE ${this.name} SET id = ?, ${this.#assignments} WHERE id = ?`;
    await this.#run(tx, statement, [row.id, ...this.#values(row), id]);
  }

  async delete(tx: Tx, id: string): Promise<void> {
    await this.#run(tx, `DELETE FROM ${this.name} WHERE id = ?`, [id]);
  }

  /** Deletes a row, and returns whether it existed. */
  async deleteIfPresent(tx: Tx, id: string): Promise<boolean> {
    if (this.database.dialect === "postgresql") {
      // The statement is a SELECT because TypeORM returns the rows of a DELETE in another shape.
      const statement = `WITH deleted AS (DELETE FROM ${this.name} WHERE id = ? RETURNING id) SELECT id FROM deleted`;
      return (await this.#run(tx, statement, [id])).length > 0;
    }

    const exists = (await this.read(tx, [id])).length > 0;
    if (exists) await this.delete(tx, id);
    return exists;
  }

  /** Returns the values of SQL expressions as text. NULL becomes the empty text. */
  async evaluate(tx: Tx, expressions: string[]): Promise<string[]> {
    const columns = expressions.map((expression, index) => `${expression} AS c${index}`);
    const [row = {}] = await this.#run(tx, `SELECT ${columns.join(", ")}`);

    const cells = Object.values(row);
    return expressions.map((_, index) => textOf(cells[index] ?? ""));
  }

  #values(row: Row): Value[] {
    return this.#types.map(([column]) => row[column] as Value);
  }

  #select(tx: Tx, condition: string, values: Value[]): Promise<Row[]> {
    return this.#rows(tx, `SELECT ${this.#columns} FROM ${this.name} WHERE ${condition}`, values);
  }

  #schema(): string[] {
    const columns = this.#types.map(([column, type]) => `, ${column} ${type} NOT NULL`).join("");
    const create = `CREATE TABLE IF NOT EXISTS ${this.name} (id VARCHAR(255) PRIMARY KEY${columns}`;
    return this.database.dialect === "mysql"
      ? [`${create}, INDEX ${this.name}_check (check_ms)) ENGINE = InnoDB COLLATE = utf8mb4_bin`]
      : [`${create})`, `CREATE INDEX IF NOT EXISTS ${this.name}_check ON ${this.name} (check_ms)`];
  }

  /** Runs a statement that returns all columns. A driver may rename them, as from `due_ms` to `dueMs` or `DUE_MS`. */
  async #rows(tx: Tx, statement: string, values: Value[]): Promise<Row[]> {
    const letters = (name: string): string => name.toLowerCase().replaceAll(/[^a-z]/g, "");
    return (await this.#run(tx, statement, values)).map((row) => {
      const cells = Object.entries(row);
      const columns = [["id", "VARCHAR"] as const, ...this.#types].map(([column, type], position) => {
        // If the new name is unrecognizable, the column's position identifies it.
        const cell = cells.find(([name]) => letters(name) === letters(column)) ?? cells[position];
        const text = textOf(cell?.[1]);
        const value = type.includes("INT") ? Number(text) : text;
        if (!cell || Number.isNaN(value)) throw new TypeError(`a Database's \`query\` returned a row without ${column}`);
        return [column, value];
      });
      return Object.fromEntries(columns) as Row;
    });
  }

  async #run(tx: Tx, statement: string, values: Value[] = []): Promise<Record<string, unknown>[]> {
    let count = 0;
    const text = this.database.dialect === "postgresql" ? statement.replaceAll("?", () => `$${++count}`) : statement;
    try {
      const rows = await this.database.query(tx, text, values);
      return Array.isArray(rows) ? (rows as Record<string, unknown>[]) : [];
    } catch (cause) {
      if (!hasCode(cause, MISSING_TABLE) && !mentions(cause, /42P01|ER_NO_SUCH_TABLE|no such table/)) throw cause;
      const schema = this.#schema().join(";\n");
      throw new DatabaseSetupError(`the table ${this.name} is missing. Create it with:\n${schema};`, { cause });
    }
  }
}

/** A BIGINT may come as a string or a bigint, and text with a binary collation as bytes. */
function textOf(cell: unknown): string {
  return cell instanceof Uint8Array ? decode(cell) : String(cell);
}

/** Rethrows an error, as a `BusyError` if another transaction has caused it. */
function throwAsBusy(cause: unknown): never {
  if (!hasCode(cause, [...LOCK_TIMEOUT, ...WRITE_CONFLICT])) throw cause;
  throw new BusyError("another transaction holds the timer's key", { cause });
}

function markers(values: unknown[]): string {
  return values.map(() => "?").join(", ");
}
