// The interface to the application's database, and its adapters for plain drivers. No driver is imported.
import { closeConnection, whenClosed } from "./connections.js";
import { CALLER_STEP_MAX_MS, type Discard, STEP_MAX_MS, withDeadline } from "./deadlines.js";
import { Autocommit, AUTOCOMMIT_OFF, AUTOCOMMIT_ON, guardSqlite } from "./sql-guards.js";

export type Dialect = "postgresql" | "mysql" | "sqlite";
export type Value = string | number;

/** The adapter through which timers and the SQL store use a database. Implement it to support another driver or ORM. */
export interface Database<Tx> {
  dialect: Dialect;
  /**
   * Runs a statement, and returns its rows, if any, whose columns it may rename. Parameters are written `$1` for
   * PostgreSQL, and otherwise `?`.
   */
  query(tx: Tx, statement: string, values: Value[]): unknown;
  /** Commits if `work` resolves, and rolls back if it rejects. Only the SDK passes `own`, which an adapter may ignore. */
  transaction<T>(work: (tx: Tx) => Promise<T>, own?: OwnTransaction): Promise<T>;
  /**
   * Ends the statement of `tx` and closes its connection, because the database does not respond. PostgreSQL needs a
   * cancel request for that. The SDK awaits the result, so limit it to a few seconds.
   */
  discard?(tx: Tx): unknown;
  /** Runs `work`, which only reads committed rows. Provide this if `transaction` begins by taking a write lock. */
  readOnlyTransaction?<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /** Whether `tx` is a transaction rather than a pool. Without this method, the SDK asks the database. */
  isTransaction?(tx: Tx): boolean;
  /** For a driver that cannot always tell: `true` if `tx` is certainly a transaction. Otherwise the SDK asks the database. */
  isKnownTransaction?(tx: Tx): boolean;
  /** Whether each `transaction` has its own connection. Without this method, the SDK asks through `withoutTransaction`. */
  hasPool?(): boolean;
  /**
   * Runs `work`, which only reads, without beginning a transaction. Provide this if the adapter has one connection,
   * because `schedule` otherwise calls `transaction` while its caller's transaction is open.
   */
  withoutTransaction?<T>(work: (connection: Tx) => Promise<T>, own?: OwnTransaction): Promise<T>;
  /**
   * Runs a timer's handler, so that none of its statements commits by itself after an error has rolled `tx` back.
   * `handler` is the last work in `tx`, and rejects unless `tx` may commit. MySQL and SQLite need this.
   */
  guard?(tx: Tx, handler: (tx: Tx) => Promise<void>): Promise<void>;
}

/** What the SDK passes to an adapter for its own transactions. */
export interface OwnTransaction {
  /** Call this as soon as you have a connection, so that the SDK can discard it if BEGIN gets no response. */
  onConnect(discard: Discard): void;
  /** Only for the SDK's adapter of `pg`. */
  pipeline?: Pipeline | undefined;
}

/** Statements that share their round trips with BEGIN and COMMIT. They cannot have parameters, so they use `quote`. */
export interface Pipeline {
  /** The adapter that the application has passed to the SDK, which may have its own `query`. */
  database: { query: unknown };
  /** Calls `send` once, which begins the transaction, runs the statement and returns its rows. */
  begin(send: (statement: string) => Promise<unknown[]>, quote: (text: string) => string): Promise<void>;
  /** May call `send`, which runs the statement and commits. Returns whether it has done so. */
  commit(send: (statement: string) => Promise<unknown>, quote: (text: string) => string): Promise<boolean>;
}

export interface PostgresClient {
  query(statement: string, values?: unknown[]): Promise<{ rows: unknown[]; rowCount: number | null; command: string }>;
}

/** The methods that only `pg` itself has, or only its newer versions. */
interface PostgresExtras {
  escapeLiteral?(text: string): string;
  getTransactionStatus?(): unknown;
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
  const query: Database<Tx>["query"] = async (tx, statement, values) => (await tx.query(statement, values)).rows;

  async function withClient<T>(work: (client: Tx, discard: Discard) => Promise<T>, own?: OwnTransaction): Promise<T> {
    const client = await pool.connect();
    let isBroken = false;
    let isReleased = false;
    const markBroken = (): void => void (isBroken = true);

    function release(): void {
      if (isReleased) return;
      isReleased = true;
      // A broken client keeps the listener, because it may report further errors.
      if (!isBroken) client.off("error", markBroken);
      client.release(isBroken);
    }

    async function discard(): Promise<void> {
      if (isReleased) return;
      markBroken();
      await closeConnection(client);
      release();
    }

    // Without a listener, a lost connection would end the process.
    client.on("error", markBroken);
    own?.onConnect(discard);
    try {
      return await work(client, discard);
    } finally {
      await whenClosed(client);
      release();
    }
  }

  return {
    dialect: "postgresql",
    query,
    transaction(work, own) {
      // An application that has replaced `query` must see every statement.
      const pipeline = own?.pipeline?.database.query === query ? own.pipeline : undefined;
      return withClient((tx, discard) => inPostgresTransaction(tx, work, discard, pipeline), own);
    },
    withoutTransaction: (work, own) => withClient((tx) => work(tx), own),
    discard: closeConnection,
    // Any other status proves nothing, because a BEGIN may still be queued.
    isKnownTransaction: (tx) => (tx as PostgresExtras).getTransactionStatus?.() === "T",
  };
}

async function inPostgresTransaction<Tx extends PostgresClient, T>(
  tx: Tx,
  work: (tx: Tx) => Promise<T>,
  discard: Discard,
  pipeline: Pipeline | undefined,
): Promise<T> {
  const quote = (tx as PostgresExtras).escapeLiteral?.bind(tx);

  async function run(statement: string): Promise<void> {
    const { command } = await withDeadline(tx.query(statement), limitOf(statement), discard);
    if (command !== statement) throw new Error("an error has aborted the transaction");
  }

  // For several statements, `pg` returns one result each.
  async function beginWith(statement: string): Promise<unknown[]> {
    const [, { rows }] = (await tx.query(`BEGIN; ${statement}`)) as unknown as [unknown, { rows: unknown[] }];
    return rows;
  }

  try {
    await (pipeline && quote ? pipeline.begin(beginWith, quote) : run("BEGIN"));
    const result = await work(tx);

    const hasCommitted = quote && (await pipeline?.commit((statement) => tx.query(`${statement}; COMMIT`), quote));
    if (!hasCommitted) await run("COMMIT");
    return result;
  } catch (error) {
    await run("ROLLBACK").catch(discard);
    throw error;
  }
}

/** Adapts a pool of `mysql2/promise`, for timers and the SQL store. */
export function mysql<Tx extends MysqlConnection & { release(): void; destroy(): void }>(pool: {
  getConnection(): Promise<Tx>;
}): Database<Tx> {
  const autocommit = new Autocommit();

  async function withConnection<T>(work: (connection: Tx) => Promise<T>, own?: OwnTransaction): Promise<T> {
    const connection = await pool.getConnection();
    own?.onConnect(() => connection.destroy());
    return work(connection).finally(() => connection.release());
  }

  async function inTransaction<T>(tx: Tx, work: (tx: Tx) => Promise<T>): Promise<T> {
    const discard = (): void => tx.destroy();
    const run = async (statement: string): Promise<unknown> =>
      (await withDeadline(tx.query(statement), limitOf(statement), discard))[0];

    if (!(await autocommit.isOn(run))) return atomically(run, "BEGIN", () => work(tx), discard);

    try {
      // A deadlock ends the transaction. If `work` catches that error, autocommit would commit its later writes.
      await run(AUTOCOMMIT_OFF);
      return await atomically(run, "BEGIN", () => work(tx), discard);
    } finally {
      await run(AUTOCOMMIT_ON).catch(discard);
    }
  }

  return {
    dialect: "mysql",
    query: async (tx, statement, values) => (await tx.query(statement, values))[0],
    transaction: (work, own) => withConnection((tx) => inTransaction(tx, work), own),
    withoutTransaction: withConnection,
    discard: closeConnection,
  };
}

/** The application's own transactions use the adapters too, and their COMMIT may have much work to do. */
function limitOf(statement: string): number {
  return statement === "COMMIT" ? CALLER_STEP_MAX_MS : STEP_MAX_MS;
}

/**
 * Adapts one connection with the API of `better-sqlite3`. Make every write through the adapter's `transaction`, which
 * runs transactions one at a time. Do not nest them.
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
