// Bounds the time that the SDK waits for a database. After a failover that drops packets, TCP alone would wait for a
// quarter of an hour.
//
// A `Watchdog` supervises one of the SDK's own transactions. It is *armed* during each step, *paused* while a handler
// runs, and in the end *finished* or *cut off*. A cut-off discards the connection and then fails the caller. The
// transaction's work may go on if the connection comes back to life, but it then ends with an error, and so rolls back.
import { warnOfUncut } from "./connections.js";
import { DeadlineError, XcronError } from "./errors.js";
import type { Database, OwnTransaction, Value } from "./sql.js";
import { endsWithin } from "./util.js";

/** The limit for each step of the SDK's own transactions, such as connecting or a statement. */
export const STEP_MAX_MS = 10_000;
/** The limit for a statement in the application's transaction, which may rightly wait for a handler's lock. */
export const CALLER_STEP_MAX_MS = 60_000;

/** The watchdogs of the transactions whose work is running, by their `tx`. */
const watchdogs = new Map<unknown, Watchdog>();

/** Closes a connection, and may return a promise. */
export type Discard = () => unknown;

export type Begin<Tx> = (work: (tx: Tx) => Promise<void>, own: OwnTransaction) => Promise<unknown>;

export class Watchdog {
  #timer: ReturnType<typeof setTimeout> | undefined;
  #failure: Error | undefined;
  #isFinished = false;
  /** Resolves when a cut-off is complete. */
  #cutting: Promise<void> | undefined;
  /** `undefined` until the adapter has a connection. */
  discard: Discard | undefined;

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
    const failure = (this.#failure ??= error);
    const discard = this.discard ?? (() => warnOfUncut("its pool or library has not handed it over yet"));
    // The process may be frozen after its response, so the caller waits for the cancel request.
    this.#cutting = discardOrWarn(discard).then(() => this.onCutOff(failure));
  }

  throwIfCutOff(): void {
    if (this.#failure) throw this.#failure;
  }

  /** Waits for a cut-off, whose error must reach the caller before that of the cancelled statement. */
  async finish(): Promise<void> {
    this.#isFinished = true;
    this.#disarm();
    await this.#cutting;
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

    function onConnect(discard: Discard): void {
      watchdog.discard = discard;
      watchdog.arm();
    }

    async function runWork(tx: Tx): Promise<void> {
      watchdog.arm();
      watchdog.throwIfCutOff();
      watchdog.discard ??= () => discardTransaction(database, tx);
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
        await watchdog.finish();
      }

      if (results.length === 0) throw new XcronError("the transaction was committed or rolled back before its work ended");
      return results.at(-1) as T;
    }

    run().then(resolve, reject);
  });
}

/** Runs one of the SDK's statements, with the deadline that applies to `tx`. */
export function runStatement<Tx>(database: Database<Tx>, tx: Tx, statement: string, values: Value[]): unknown {
  if (database.dialect === "sqlite") return database.query(tx, statement, values);

  const execute = (limitMs: number): unknown =>
    database.query(tx, database.dialect === "mysql" ? withLockWaitHint(statement, limitMs) : statement, values);

  const watchdog = watchdogs.get(tx);
  if (!watchdog?.isArmed) {
    return withDeadline(execute(CALLER_STEP_MAX_MS), CALLER_STEP_MAX_MS, () => discardTransaction(database, tx));
  }

  watchdog.arm();
  return execute(watchdog.stepMaxMs);
}

/** Makes MySQL stop waiting for a table's lock a second after the deadline, because it ignores a closed socket. */
function withLockWaitHint(statement: string, limitMs: number): string {
  const hint = `/*+ SET_VAR(lock_wait_timeout=${Math.ceil(limitMs / 1000) + 1}) */`;
  return statement.replace(/^(SELECT|INSERT|UPDATE|DELETE) /, `$1 ${hint} `);
}

/** Returns the statement's result. After `limitMs`, it discards the connection and throws instead. */
export async function withDeadline<T>(statement: T, limitMs: number, discard: Discard): Promise<Awaited<T>> {
  // An ORM's query object runs again each time that it is awaited.
  const result = Promise.resolve(statement);
  if (await endsWithin(result, limitMs)) return result;

  await discardOrWarn(discard);
  throw new DeadlineError(limitMs);
}

/** Discards the connection of `tx`, or logs that the adapter cannot. */
async function discardTransaction<Tx>(database: Database<Tx>, tx: Tx): Promise<void> {
  if (!database.discard) {
    warnOfUncut("its library has no way to close one. Set the driver's timeouts");
    return;
  }

  await database.discard(tx);
}

async function discardOrWarn(discard: Discard): Promise<void> {
  try {
    await discard();
  } catch (error) {
    warnOfUncut(error);
  }
}
