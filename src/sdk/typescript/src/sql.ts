// The interface to the application's database, and its adapters for plain drivers. No driver is imported.
import { AUTOCOMMIT_OFF, AUTOCOMMIT_RESTORE, guardSqlite } from "./sql-guards.js";

export type Dialect = "postgresql" | "mysql" | "sqlite";
export type Value = string | number;

/** The adapter through which timers and the SQL store use a database. Implement it to support another driver or ORM. */
export interface Database<Tx> {
  dialect: Dialect;
  /** Runs a statement, and returns its rows, if any. Parameters are written `$1` for PostgreSQL, and otherwise `?`. */
  query(tx: Tx, statement: string, values: Value[]): unknown;
  /** Commits if `work` resolves, and rolls back if it rejects. */
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /** Runs `work`, which only reads committed rows. Provide this if `transaction` begins by taking a write lock. */
  readOnlyTransaction?<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /** Whether `tx` is a transaction rather than a pool. Without this method, the SDK asks the database. */
  isTransaction?(tx: Tx): boolean;
  /**
   * Runs `work`, which only reads, without beginning a transaction. Provide this if the adapter has one connection,
   * because `schedule` otherwise calls `transaction` while its caller's transaction is open.
   */
  withoutTransaction?<T>(work: (connection: Tx) => Promise<T>): Promise<T>;
  /**
   * Runs a timer's handler, so that none of its statements commits by itself after an error has rolled `tx` back.
   * `handler` is the last work in `tx`, and rejects unless `tx` may commit.
   */
  guard?(tx: Tx, handler: (tx: Tx) => Promise<void>): Promise<void>;
}

export interface PostgresClient {
  query(statement: string, values?: unknown[]): Promise<{ rows: unknown[]; rowCount: number | null; command: string }>;
}

interface PooledPostgres {
  release(destroy?: boolean): void;
  on(event: "error", listener: () => void): unknown;
  off(event: "error", listener: () => void): unknown;
}

export interface MysqlConnection {
  query(statement: string, values?: Value[]): Promise<unknown[]>;
}

export interface SqliteConnection {
  exec(statement: string): unknown;
  prepare(statement: string): { all(...values: Value[]): unknown[]; run(...values: Value[]): unknown };
}

/** Adapts a `Pool` of `pg`. Write `postgres<PoolClient>(pool)` to give handlers the driver's own type. */
export function postgres<Tx extends PostgresClient = PostgresClient>(pool: {
  connect(): Promise<Tx & PooledPostgres>;
}): Database<Tx> {
  async function withClient<T>(work: (client: Tx, discard: () => void) => Promise<T>): Promise<T> {
    const client = await pool.connect();
    let isBroken = false;
    const discard = (): void => void (isBroken = true);

    // Without a listener, a lost connection would end the process.
    client.on("error", discard);
    try {
      return await work(client, discard);
    } finally {
      client.off("error", discard);
      client.release(isBroken);
    }
  }

  async function run(tx: Tx, statement: string): Promise<void> {
    if ((await tx.query(statement)).command !== statement) throw new Error("an error has aborted the transaction");
  }

  return {
    dialect: "postgresql",
    query: async (tx, statement, values) => (await tx.query(statement, values)).rows,
    transaction: (work) =>
      withClient((tx, discard) => atomically((statement) => run(tx, statement), "BEGIN", () => work(tx), discard)),
    withoutTransaction: withClient,
  };
}

/** Adapts a pool of `mysql2/promise`, for timers and the SQL store. */
export function mysql<Tx extends MysqlConnection & { release(): void; destroy(): void }>(pool: {
  getConnection(): Promise<Tx>;
}): Database<Tx> {
  return {
    dialect: "mysql",
    query: async (tx, statement, values) => (await tx.query(statement, values))[0],
    async transaction(work) {
      const tx = await pool.getConnection();
      try {
        // A deadlock ends the transaction. If `work` catches that error, autocommit would commit its later writes.
        await tx.query(AUTOCOMMIT_OFF);
        return await atomically(tx.query.bind(tx), "BEGIN", () => work(tx), tx.destroy.bind(tx));
      } finally {
        try {
          await tx.query(AUTOCOMMIT_RESTORE);
        } catch {
          tx.destroy();
        }
        tx.release();
      }
    },
    async withoutTransaction(work) {
      const connection = await pool.getConnection();
      return work(connection).finally(() => connection.release());
    },
  };
}

/**
 * Adapts one connection with the API of `better-sqlite3`. Make every write through the adapter's `transaction`, which
 * runs transactions one at a time.
 */
export function sqlite<Tx extends SqliteConnection>(db: Tx): Database<Tx> {
  let last: Promise<unknown> = Promise.resolve();
  const ignore = (): void => undefined;
  function enqueue<T>(begin: string, work: (tx: Tx) => Promise<T>): Promise<T> {
    const result = last.then(() => atomically(db.exec.bind(db), begin, () => work(db), ignore));
    last = result.catch(ignore);
    return result;
  }
  return {
    dialect: "sqlite",
    query: (tx, statement, values) =>
      tx.prepare(statement)[/^SELECT| RETURNING /.test(statement) ? "all" : "run"](...values),
    transaction: (work) => enqueue("BEGIN IMMEDIATE", work),
    readOnlyTransaction: (work) => enqueue("BEGIN DEFERRED", work),
    withoutTransaction: (work) => work(db),
    guard: guardSqlite,
  };
}

async function atomically<T>(
  run: (statement: string) => unknown,
  begin: string,
  work: () => Promise<T>,
  discard: () => void,
): Promise<T> {
  await run(begin);
  try {
    const result = await work();
    await run("COMMIT");
    return result;
  } catch (error) {
    await Promise.resolve("ROLLBACK").then(run).catch(discard);
    throw error;
  }
}
