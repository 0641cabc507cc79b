// Adapters that run timers and the SQL store in an ORM's own transactions, so that a handler can use its models.
// The types describe only the methods that are called, so the SDK depends on none of these packages.
import type { Database, Value } from "./sql.js";

/**
 * The databases that the ORM adapters support. SQLite is left out, because the ORMs share one connection to it or need
 * synchronous transactions.
 */
type ServerDialect = "postgresql" | "mysql";
type Work<Tx> = (tx: Tx) => Promise<unknown>;

/** Adapts a `PrismaClient`. `options` apply to transactions that the SDK begins; the default `timeout` is a minute. */
export function fromPrisma<Tx extends { $queryRawUnsafe(statement: string, ...values: Value[]): unknown }>(
  prisma: { $transaction(work: Work<Tx>, options?: object): Promise<unknown> },
  dialect: ServerDialect,
  options: { maxWait?: number; timeout?: number } = {},
): Database<Tx> {
  const database = adapter<Tx>(
    dialect,
    (tx, statement, values) => tx.$queryRawUnsafe(statement, ...values),
    (work) => prisma.$transaction(work, { timeout: 60_000, ...options }),
  );
  // Recognize a transaction by its missing `$connect`. The usual SAVEPOINT probe fails here, because Prisma prepares
  // every statement and MySQL cannot prepare that one.
  return { ...database, isTransaction: (tx) => (tx as { $connect?: unknown }).$connect === undefined };
}

/** Adapts Drizzle on `pg`, `postgres` or `mysql2`. `sql` is the template tag that `drizzle-orm` exports. */
export function fromDrizzle<Query, Tx extends { execute(query: Query): PromiseLike<unknown> }>(
  db: { transaction(work: Work<Tx>): Promise<unknown> },
  dialect: ServerDialect,
  sql: (parts: TemplateStringsArray, ...values: Value[]) => Query,
): Database<Tx> {
  return adapter(
    dialect,
    async (tx, statement, values) => {
      const parts = statement.split(/\$\d+|\?/);
      return rowsOf(await tx.execute(sql(Object.assign(parts, { raw: parts }), ...values)), dialect);
    },
    (work) => db.transaction(work),
  );
}

/** Adapts Knex on `pg` or `mysql2`, for timers and the SQL store. */
export function fromKnex<Tx extends { raw(statement: string, values: Value[]): PromiseLike<unknown> }>(
  knex: { transaction(work: Work<Tx>): Promise<unknown> },
  dialect: ServerDialect,
): Database<Tx> {
  return adapter(
    dialect,
    async (tx, statement, values) => rowsOf(await tx.raw(statement.replaceAll(/\$\d+/g, "?"), values), dialect),
    (work) => knex.transaction(work),
  );
}

/** Adapts a TypeORM `DataSource`. Handlers get the transaction's `EntityManager`. */
export function fromTypeOrm<Tx extends { query(statement: string, values: Value[]): unknown }>(
  source: { manager: Tx; transaction(work: Work<Tx>): Promise<unknown> },
  dialect: ServerDialect,
): Database<Tx> {
  return adapter(
    dialect,
    (tx, statement, values) => tx.query(statement, values),
    (work) => source.transaction(work),
  );
}

/** Adapts postgres.js (the package `postgres`), for timers and the SQL store. */
export function fromPostgresJs<Tx extends { unsafe(statement: string, values: Value[]): unknown }>(sql: {
  begin(options: string, work: Work<Tx>): Promise<unknown>;
}): Database<Tx> {
  return adapter(
    "postgresql",
    (tx, statement, values) => tx.unsafe(statement, values),
    (work) => sql.begin("read write", work),
  );
}

function adapter<Tx>(
  dialect: ServerDialect,
  query: Database<Tx>["query"],
  transaction: (work: Work<Tx>) => Promise<unknown>,
): Database<Tx> {
  if (!["postgresql", "mysql"].includes(dialect)) {
    throw new TypeError('the dialect must be "postgresql", or "mysql" (also for MariaDB). For SQLite, use sqlite(db)');
  }
  return { dialect, query, transaction: transaction as Database<Tx>["transaction"] };
}

/** `mysql2` returns `[rows, fields]`, `pg` returns `{ rows }`, and postgres.js returns the rows themselves. */
function rowsOf(result: unknown, dialect: ServerDialect): unknown {
  if (!Array.isArray(result)) return (result as { rows: unknown }).rows;
  return dialect === "mysql" ? result[0] : result;
}
