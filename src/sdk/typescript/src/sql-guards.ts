// MySQL ends a transaction at a deadlock, and SQLite at errors such as a full disk. If a handler catches such an error,
// its later statements would each commit by themselves, and the retry would repeat them. These guards prevent that.
import { XcronError } from "./errors.js";
import { textOf } from "./table.js";
import { isRecord } from "./util.js";

// Proxies track these two literal statements. At a variable, ProxySQL would pin the connection to one server.
export const AUTOCOMMIT_OFF = "SET autocommit = 0";
export const AUTOCOMMIT_ON = "SET autocommit = 1";

/** Remembers whether the connections of a MySQL pool have autocommit on. */
export class Autocommit {
  #isOn: boolean | undefined;

  async isOn(query: (statement: string) => unknown): Promise<boolean> {
    if (this.#isOn !== undefined) return this.#isOn;

    const rows = await query("SHOW SESSION VARIABLES LIKE 'autocommit'");
    const [row] = Array.isArray(rows) ? (rows as unknown[]) : [];
    this.#isOn = !isRecord(row) || !Object.values(row).some((cell) => textOf(cell) === "OFF");
    return this.#isOn;
  }
}

/** The SQLite connections on which a handler is running. */
const guardedConnections = new WeakSet();

/**
 * Turns MySQL's autocommit off inside an ORM's transaction. The ORM releases the connection as soon as it commits, and
 * turning autocommit on again commits too. So this guard ends the transaction itself, just before the ORM would.
 */
export class AutocommitGuard {
  #started: Promise<unknown> | undefined;
  #ended: Promise<void> | undefined;

  constructor(readonly execute: (statement: string) => unknown) {}

  async around(work: () => Promise<void>): Promise<void> {
    if (this.#ended) throw new XcronError("the transaction ended before its handler began");
    this.#started = Promise.resolve(this.execute(AUTOCOMMIT_OFF));

    try {
      await this.#started;
      await work();
    } catch (error) {
      await this.rollback();
      throw error;
    }
    await this.commit();
  }

  commit(): Promise<void> {
    this.#ended ??= this.#commit();
    return this.#ended;
  }

  /** Never rejects, because the error that has caused the rollback says more than that of a lost connection. */
  async rollback(): Promise<void> {
    this.#ended ??= this.#rollback();
    await Promise.allSettled([this.#ended]);
  }

  async #commit(): Promise<void> {
    try {
      await this.execute(AUTOCOMMIT_ON);
    } catch (error) {
      await Promise.allSettled([this.#rollback()]);
      throw error;
    }
  }

  async #rollback(): Promise<void> {
    if (!this.#started) return;
    await this.#started;

    // A handler that has timed out may still send statements. The session is therefore read-only until it is in a new
    // transaction, which the ORM rolls back. That one begins with AND CHAIN, because MySQL cannot prepare BEGIN.
    await this.execute("SET SESSION TRANSACTION READ ONLY");
    try {
      await this.execute("ROLLBACK");
      await this.execute(AUTOCOMMIT_ON);
      await this.execute("ROLLBACK AND CHAIN");
    } finally {
      await this.execute("SET SESSION TRANSACTION READ WRITE");
    }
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
