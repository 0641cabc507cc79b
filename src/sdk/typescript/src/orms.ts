// Adapters that run timers and the SQL store in an ORM's own transactions, so that a handler can use its models.
// The types describe only the methods that are called, so the SDK depends on none of these packages.
import { CANCEL_MAX_MS, closeConnection, whenClosed } from "./connections.js";
import { XcronError } from "./errors.js";
import type { Database, OwnTransaction, Value } from "./sql.js";
import { Autocommit, AutocommitGuard } from "./sql-guards.js";
import { endsWithin, sleep } from "./util.js";

/**
 * The databases that the ORM adapters support. SQLite is left out, because the ORMs share one connection to it or need
 * synchronous transactions.
 */
type ServerDialect = "postgresql" | "mysql";
type Work<Tx> = (tx: Tx) => Promise<unknown>;
type Guard<Tx> = NonNullable<Database<Tx>["guard"]>;

/** The parts of Knex and of its transactions through which a connection can be reached. */
interface KnexExtras {
  isTransaction?: boolean;
  client?: { acquireConnection(): Promise<unknown>; releaseConnection(connection: unknown): unknown };
}

interface QueryRunner<Tx> {
  manager: { transaction(work: Work<Tx>): Promise<unknown> };
  isTransactionActive: boolean;
  connect(): Promise<unknown>;
  release(): unknown;
}

/** The longest delay that `setTimeout` supports. */
const NO_TIMEOUT_MS = 2 ** 31 - 1;
const SKIPS_MAX = 100;

/** Adapts a `PrismaClient`. `options` apply to transactions that the SDK begins; the default `timeout` is a minute. */
export function fromPrisma<Tx extends { $queryRawUnsafe(statement: string, ...values: Value[]): unknown }>(
  prisma: { $transaction(work: Work<Tx>, options?: object): Promise<unknown> },
  dialect: ServerDialect,
  options: { maxWait?: number; timeout?: number } = {},
): Database<Tx> {
  const timeout = options.timeout ?? 60_000;
  const guards = new WeakMap<Tx, AutocommitGuard>();

  // At its own timeout, Prisma would return a guarded connection to the pool. So the timeout is enforced here.
  async function runGuarded(tx: Tx, work: Work<Tx>): Promise<unknown> {
    const guard = new AutocommitGuard((statement) => repeatIfSkipped(() => tx.$queryRawUnsafe(statement)));
    guards.set(tx, guard);

    const result = Promise.resolve(work(tx));
    if (await endsWithin(result, timeout)) return result;

    await guard.rollback();
    throw new XcronError(`the transaction took longer than ${timeout} ms, the \`timeout\` of fromPrisma`);
  }

  const database = adapter<Tx>(
    prisma,
    dialect,
    (tx, statement, values) => tx.$queryRawUnsafe(statement, ...values),
    (work) =>
      dialect === "mysql"
        ? prisma.$transaction((tx) => runGuarded(tx, work), { ...options, timeout: NO_TIMEOUT_MS })
        : prisma.$transaction(work, { ...options, timeout }),
    (tx, handler) => guards.get(tx)?.around(() => handler(tx)) ?? handler(tx),
  );

  // Recognize a transaction by its missing `$connect`. The usual SAVEPOINT probe fails here, because Prisma prepares
  // every statement and MySQL cannot prepare that one.
  return { ...database, isTransaction: (tx) => (tx as { $connect?: unknown }).$connect === undefined };
}

/**
 * Prisma batches the statements that a transaction sends in one tick. If one of a handler's fails, Prisma skips the
 * rest of the batch, and resolves them with `undefined`.
 */
async function repeatIfSkipped(execute: () => unknown): Promise<void> {
  for (let skips = 0; skips < SKIPS_MAX; skips++) {
    if ((await execute()) !== undefined) return;

    // A statement in a tick of its own is not batched with the handler's next one.
    await sleep(0);
  }
  throw new XcronError("Prisma has skipped a statement; does a handler keep sending statements that fail?");
}

/** Adapts Drizzle on `pg`, `postgres` or `mysql2`. `sql` is the template tag that `drizzle-orm` exports. */
export function fromDrizzle<Query, Tx extends { execute(query: Query): PromiseLike<unknown> }>(
  db: { transaction(work: Work<Tx>): Promise<unknown> },
  dialect: ServerDialect,
  sql: (parts: TemplateStringsArray, ...values: Value[]) => Query,
): Database<Tx> {
  const database = adapter<Tx>(
    db,
    dialect,
    async (tx, statement, values) => {
      const parts = statement.split(/\$\d+|\?/);
      return rowsOf(await tx.execute(sql(Object.assign(parts, { raw: parts }), ...values)), dialect);
    },
    (work) => db.transaction(work),
  );

  function discard(tx: Tx): Promise<void> {
    const client = (tx as { session?: { client?: { release?: unknown } } }).session?.client;
    // Without a pool, nothing would replace the application's only connection.
    if (!client?.release) throw new XcronError("with Drizzle, that needs a pool of pg or mysql2");
    return closeConnection(client);
  }

  return { ...database, discard };
}

/** Adapts Knex on `pg` or `mysql2`, for timers and the SQL store. */
export function fromKnex<Tx extends { raw(statement: string, values: Value[]): PromiseLike<unknown> }>(
  knex: { transaction(work: Work<Tx>): Promise<unknown> },
  dialect: ServerDialect,
): Database<Tx> {
  async function transaction(work: Work<Tx>, own?: OwnTransaction): Promise<unknown> {
    const { client } = knex as KnexExtras;
    if (!own || !client || isOuterTransaction(knex)) return knex.transaction(work);

    const connection = await client.acquireConnection();
    const configurable = knex as { transaction(work: Work<Tx>, config: object): Promise<unknown> };
    const release = (): unknown => client.releaseConnection(connection);
    return holding(connection, own, release, () => configurable.transaction(work, { connection }));
  }

  async function discard(tx: Tx): Promise<void> {
    const { isTransaction, client } = tx as KnexExtras;
    if (isTransaction) await client?.acquireConnection().then(closeConnection);
  }

  const database = adapter<Tx>(
    knex,
    dialect,
    async (tx, statement, values) => rowsOf(await tx.raw(statement.replaceAll(/\$\d+/g, "?"), values), dialect),
    transaction,
    (tx, handler) => {
      const guard = new AutocommitGuard((statement) => tx.raw(statement, []));
      endGuardFirst(tx, "commit", guard);
      endGuardFirst(tx, "rollback", guard);
      return guard.around(() => handler(tx));
    },
  );

  return {
    ...database,
    discard,
    hasPool: () => !isOuterTransaction(knex),
    isKnownTransaction: (tx) => (tx as KnexExtras).isTransaction === true,
  };
}

/** Knex returns the connection to its pool as soon as a handler commits or rolls back, although a handler must not. */
function endGuardFirst(tx: object, method: "commit" | "rollback", guard: AutocommitGuard): void {
  const methods = tx as Record<typeof method, (value?: unknown) => unknown>;
  const original = methods[method].bind(tx);

  methods[method] = async (value) => {
    await guard[method]();
    return original(value);
  };
}

/** Adapts a TypeORM `DataSource`. Handlers get the transaction's `EntityManager`. */
export function fromTypeOrm<Tx extends { query(statement: string, values: Value[]): unknown }>(
  source: { manager: Tx; transaction(work: Work<Tx>): Promise<unknown> },
  dialect: ServerDialect,
): Database<Tx> {
  const runnerOf = (tx: Tx): QueryRunner<Tx> | undefined => (tx as { queryRunner?: QueryRunner<Tx> }).queryRunner;

  async function transaction(work: Work<Tx>, own?: OwnTransaction): Promise<unknown> {
    // An application may have replaced `transaction`, for example to select a tenant.
    const isPlain = own && !Object.hasOwn(source, "transaction") && !isOuterTransaction(source.manager);
    const runner = isPlain ? (source as { createQueryRunner?(): QueryRunner<Tx> }).createQueryRunner?.() : undefined;
    if (!own || !runner) return source.transaction(work);

    const connection = await runner.connect();
    return holding(connection, own, () => runner.release(), () => runner.manager.transaction(work));
  }

  return {
    ...adapter<Tx>(source.manager, dialect, (tx, statement, values) => tx.query(statement, values), transaction),
    discard: (tx) => runnerOf(tx)?.connect().then(closeConnection),
    hasPool: () => !isOuterTransaction(source.manager),
    isKnownTransaction: (tx) => runnerOf(tx)?.isTransactionActive === true,
  };
}

/** Runs an ORM's transaction on a connection that was taken beforehand, so that it can be discarded at any step. */
async function holding(
  connection: unknown,
  own: OwnTransaction,
  release: () => unknown,
  transaction: () => Promise<unknown>,
): Promise<unknown> {
  let released: Promise<unknown> | undefined;
  const releaseOnce = (): Promise<unknown> => (released ??= Promise.allSettled([release()]));

  // The ORM's transaction may never end, because `mysql2` does not fail the statements of a destroyed connection.
  own.onConnect(async () => {
    if (released) return;
    await closeConnection(connection);
    // Knex notices the closed socket only in the next turn of the event loop.
    void sleep(0).then(releaseOnce);
  });

  try {
    return await transaction();
  } finally {
    await whenClosed(connection);
    await releaseOnce();
  }
}

/** Adapts postgres.js (the package `postgres`), for timers and the SQL store. */
export function fromPostgresJs<Tx extends { unsafe(statement: string, values: Value[]): unknown }>(sql: {
  begin(options: string, work: Work<Tx>): Promise<unknown>;
}): Database<Tx> {
  const latestQueries = new WeakMap<Tx, { cancel?(): unknown }>();

  function query(tx: Tx, statement: string, values: Value[]): unknown {
    const pending = tx.unsafe(statement, values) as object;
    latestQueries.set(tx, pending);
    return pending;
  }

  /** postgres.js cannot close one connection, but it can cancel the SDK's statement, so that the transaction ends. */
  async function discard(tx: Tx): Promise<void> {
    const cancelled = Promise.resolve(latestQueries.get(tx)?.cancel?.());
    if (await endsWithin(cancelled, CANCEL_MAX_MS)) await cancelled;
    throw new XcronError("postgres.js can only cancel a statement");
  }

  return { ...adapter(sql, "postgresql", query, (work) => sql.begin("read write", work)), discard };
}

/** `client` is the ORM's client outside any transaction, which runs statements in the same way as `Tx`. */
function adapter<Tx>(
  client: unknown,
  dialect: ServerDialect,
  query: Database<Tx>["query"],
  transaction: (work: Work<Tx>, own?: OwnTransaction) => Promise<unknown>,
  mysqlGuard?: Guard<Tx>,
): Database<Tx> {
  if (!["postgresql", "mysql"].includes(dialect)) {
    throw new TypeError('the dialect must be "postgresql", or "mysql" (also for MariaDB). For SQLite, use sqlite(db)');
  }

  const defaultGuard: Guard<Tx> = (tx, handler) =>
    new AutocommitGuard((statement) => query(tx, statement, [])).around(() => handler(tx));
  const autocommit = new Autocommit();
  const guard: Guard<Tx> = async (tx, handler) => {
    const needsGuard = !isOuterTransaction(client) && (await autocommit.isOn((statement) => query(tx, statement, [])));
    return needsGuard ? (mysqlGuard ?? defaultGuard)(tx, handler) : handler(tx);
  };

  return {
    dialect,
    query,
    transaction: transaction as Database<Tx>["transaction"],
    withoutTransaction: (work) => work(client as Tx),
    // PostgreSQL needs no guard, because it rejects every statement that follows an error.
    ...(dialect === "mysql" && { guard }),
  };
}

/**
 * Whether an ORM's client is itself a transaction, as in tests that roll everything back. A guard would commit it.
 * Such a client has `rollback` in Knex and Drizzle, `queryRunner` in TypeORM, and no `$connect` in Prisma.
 */
function isOuterTransaction(client: unknown): boolean {
  const { rollback, queryRunner, $queryRawUnsafe, $connect } = client as Record<string, unknown>;
  return $queryRawUnsafe ? !$connect : Boolean(rollback ?? queryRunner);
}

/** `mysql2` returns `[rows, fields]`, `pg` returns `{ rows }`, and postgres.js returns the rows themselves. */
function rowsOf(result: unknown, dialect: ServerDialect): unknown {
  if (!Array.isArray(result)) return (result as { rows: unknown }).rows;
  return dialect === "mysql" ? result[0] : result;
}
