// Bounds the time that the SDK waits for a database. After a failover that drops packets, TCP alone would wait for a
// quarter of an hour.
//
// A `Watchdog` supervises one of the SDK's own transactions. It is *armed* during each step, *paused* while a handler
// runs, and in the end *finished* or *cut off*. A cut-off discards the connection and fails the caller at once. The
// transaction's work may go on if the connection comes back to life, but it then ends with an error, and so rolls back.
import { DeadlineError, XcronError } from "./errors.js";
import type { Database, OwnTransaction } from "./sql.js";
import { endsWithin } from "./util.js";

/** The limit for each step of the SDK's own transactions, such as connecting or a statement. */
export const STEP_MAX_MS = 10_000;
/** The limit for a statement in the application's transaction, which may rightly wait for a handler's lock. */
export const CALLER_STEP_MAX_MS = 60_000;

/** The watchdogs of the transactions whose work is running, by their `tx`. */
const watchdogs = new Map<unknown, Watchdog>();

export type Begin<Tx> = (work: (tx: Tx) => Promise<void>, own: OwnTransaction) => Promise<unknown>;

export class Watchdog {
  #timer: ReturnType<typeof setTimeout> | undefined;
  #failure: Error | undefined;
  #isFinished = false;
  /** Closes the connection. `undefined` until the adapter has one. */
  discard: (() => void) | undefined;

  constructor(
    readonly hasDeadlines: boolean,
    readonly stepMaxMs: number,
    readonly onCutOff: (error: Error) => void,
  ) {}

  get isArmed(): boolean {
    return this.#timer !== undefined;
  }

  /** Gives the next step its full time. */
  arm(): void {
    this.#disarm();
    if (!this.hasDeadlines || this.#isFinished) return;

    this.#timer = setTimeout(() => this.cutOff(new DeadlineError(this.stepMaxMs)), this.stepMaxMs);
  }

  /** Runs a handler, which has no time limit. */
  async pauseFor(handler: () => Promise<void>): Promise<void> {
    this.throwIfCutOff();
    this.#disarm();

    try {
      await handler();
    } finally {
      this.arm();
    }
    this.throwIfCutOff();
  }

  cutOff(error: Error): void {
    if (this.#isFinished) return;

    this.#disarm();
    this.#failure ??= error;
    this.onCutOff(error);
    this.discard?.();
  }

  throwIfCutOff(): void {
    if (this.#failure) throw this.#failure;
  }

  finish(): void {
    this.#isFinished = true;
    this.#disarm();
  }

  #disarm(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }
}

/**
 * Runs `work` on the connection that `begin` provides, under a watchdog. Also fails if `begin` resolves before `work`
 * has, as Knex does after `tx.rollback()`.
 */
export function supervise<Tx, T>(
  database: Database<Tx>,
  begin: Begin<Tx>,
  work: (tx: Tx, watchdog: Watchdog) => Promise<T>,
  stepMaxMs = STEP_MAX_MS,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const results: T[] = [];
    let connection: Tx | undefined;

    const forget = (): void => {
      if (watchdogs.get(connection) === watchdog) watchdogs.delete(connection);
    };
    const watchdog = new Watchdog(database.dialect !== "sqlite", stepMaxMs, (error) => {
      forget();
      reject(error);
    });

    function onConnect(discard: () => void): void {
      watchdog.discard = discard;
      watchdog.arm();
    }

    async function runWork(tx: Tx): Promise<void> {
      watchdog.arm();
      watchdog.throwIfCutOff();
      watchdog.discard ??= () => database.discard?.(tx);
      connection = tx;
      watchdogs.set(tx, watchdog);

      try {
        const result = await work(tx, watchdog);
        watchdog.throwIfCutOff();
        results.push(result);
      } finally {
        forget();
        watchdog.arm();
      }
    }

    async function run(): Promise<T> {
      watchdog.arm();
      try {
        await begin(runWork, { onConnect });
      } finally {
        watchdog.finish();
      }

      if (results.length === 0) throw new XcronError("the transaction was committed or rolled back before its work ended");
      return results.at(-1) as T;
    }

    run().then(resolve, reject);
  });
}

/** Runs one of the SDK's statements, with the deadline that applies to `tx`. */
export function runStatement<Tx>(database: Database<Tx>, tx: Tx, execute: () => unknown): unknown {
  if (database.dialect === "sqlite") return execute();

  const watchdog = watchdogs.get(tx);
  if (!watchdog?.isArmed) return withDeadline(execute(), CALLER_STEP_MAX_MS, () => database.discard?.(tx));

  watchdog.arm();
  return execute();
}

/** Returns the statement's result. After `limitMs`, it discards the connection and throws instead. */
export async function withDeadline<T>(statement: T, limitMs: number, discard: () => void): Promise<Awaited<T>> {
  // An ORM's query object runs again each time that it is awaited.
  const result = Promise.resolve(statement);
  if (await endsWithin(result, limitMs)) return result;

  discard();
  throw new DeadlineError(limitMs);
}

interface DriverConnection {
  destroy?(): void;
  end?(): unknown;
  connection?: { stream?: { destroy(): void } };
}

/** Closes a connection of `mysql2` or `pg` without waiting for the server. Does nothing to a pool. */
export function closeConnection(connection: unknown): void {
  const driver = connection as DriverConnection;
  if (driver.destroy) {
    driver.destroy();
    return;
  }

  const socket = driver.connection?.stream;
  if (!socket) return;

  // `end` marks the client for its pool, and prevents an error event. By itself, it would wait for the server.
  void Promise.allSettled([driver.end?.()]);
  socket.destroy();
}
