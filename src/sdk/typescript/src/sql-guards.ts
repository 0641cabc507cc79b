// MySQL ends a transaction at a deadlock, and SQLite at errors such as a full disk. If a handler catches such an error,
// its later statements would each commit by themselves, and the retry would repeat them. These guards prevent that.
import { XcronError } from "./errors.js";
import { isRecord } from "./util.js";

/**
 * Makes the later transactions of a MySQL session read-only while a handler runs. The current one is not affected.
 * Turning autocommit off does not work inside an ORM's transaction, because turning it on again commits.
 */
export class ReadOnlyGuard {
  #started: Promise<unknown> | undefined;
  #ended: Promise<void> | undefined;

  constructor(readonly execute: (statement: string) => unknown) {}

  async around(handler: () => Promise<void>): Promise<void> {
    if (this.#ended) throw new XcronError("the transaction ended before its handler began");
    this.#started = Promise.resolve(this.execute("SET SESSION TRANSACTION READ ONLY"));

    try {
      await this.#started;
      await handler();
    } finally {
      await this.end();
    }
  }

  /** Restores the session. This must happen before the ORM returns the connection to its pool. */
  end(): Promise<void> {
    this.#ended ??= this.#restore();
    return this.#ended;
  }

  async #restore(): Promise<void> {
    if (!this.#started) return;

    await this.#started;
    await this.execute("SET SESSION TRANSACTION READ WRITE");
  }
}

/**
 * Gives `handler` a view of a SQLite connection that begins a new transaction whenever an error has ended the current
 * one. The SDK then finds its marker missing, and rolls the new transaction back.
 */
export async function guardSqlite<Tx extends { exec(statement: string): unknown }>(
  db: Tx,
  handler: (tx: Tx) => Promise<void>,
): Promise<void> {
  // A handler may keep a prepared statement, whose errors must not begin a transaction outside any handler.
  guardedConnections.add(db);

  try {
    await handler(observeErrors(db, () => beginAgain(db)));
  } finally {
    guardedConnections.delete(db);
  }
}

const guardedConnections = new WeakSet();

function beginAgain(db: { exec(statement: string): unknown }): void {
  try {
    if (guardedConnections.has(db)) db.exec("BEGIN");
  } catch {
    // BEGIN fails if the transaction has survived the error.
  }
}

/** Wraps a connection and the statements that it prepares, and calls `onError` whenever one of their methods throws. */
function observeErrors<T extends object>(subject: T, onError: () => void): T {
  const proxy = new Proxy(subject, {
    get(_, name): unknown {
      const member: unknown = Reflect.get(subject, name);
      if (typeof member !== "function" || name === "constructor") return member;

      return (...values: unknown[]): unknown => {
        try {
          const result: unknown = Reflect.apply(member, subject, values);
          if (result === subject) return proxy;

          const runsStatements = name === "prepare" || name === "iterate";
          return runsStatements && isRecord(result) ? observeErrors(result, onError) : result;
        } catch (error) {
          onError();
          throw error;
        }
      };
    },
  });
  return proxy;
}
