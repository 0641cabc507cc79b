// Identifies the database that holds a timer's row, so that a callback in another database is not taken for the
// callback of a cancelled timer. doc/design/timers.md defines the fingerprint.
import { BoundedMap } from "./bounded-map.js";
import { CapturedContext } from "./context.js";
import { digest } from "./digest.js";
import { DatabaseSetupError, describe } from "./errors.js";
import type { Database } from "./sql.js";
import { ACCESS_DENIED, hasCode } from "./sql-errors.js";
import { type Entry, RUNS_TABLE, runsTable } from "./sql-store.js";
import type { Table } from "./table.js";
import type { TimerState, TimerStates } from "./timer-state.js";
import { endsWithin } from "./util.js";

/** The last second of the year 9999, so that the SQL store never prunes a recorded fingerprint. */
const NEVER_MS = 253402300799000;
/** How long `schedule` waits for a second connection, which a full pool cannot provide. */
const COMPARISON_MAX_MS = 500;
/** How long `schedule` accepts a fingerprint that it could not compare, before it tries again. */
const UNVERIFIED_MS = 60_000;
const SHARDS_REMEDY = "Give each database its own Timers, with its own URL";

interface Identity {
  fingerprint: string;
  /** False if a read of the recorded fingerprints would fail, and thereby abort the transaction. */
  canReadRecords: boolean;
  /** Whether a read of the recorded fingerprints could cause a serialization failure. */
  isSerializable: boolean;
}

/** The system identifiers of PostgreSQL servers, by port and the microsecond at which the server started. */
const systemIdentifiers = new BoundedMap<string, string>(1_000);

export class Fingerprints<Tx> {
  readonly #runs: Table<Tx, Entry>;
  readonly #context = new CapturedContext();

  constructor(
    readonly database: Database<Tx>,
    readonly timersTable: string,
    readonly states: TimerStates,
    readonly onError: (error: unknown) => void,
  ) {
    this.#runs = runsTable(database, RUNS_TABLE);
  }

  /** Creates the table of the records where that is allowed. Timers work without it, and `record` then warns. */
  async createTable(): Promise<void> {
    await this.#runs.create().catch(() => undefined);
  }

  /** Returns the fingerprint of `tx`, or throws if callbacks will reach another database. */
  async forSchedule(tx: Tx, state: TimerState): Promise<string> {
    const identity = await this.#identify(tx);
    const { fingerprint } = identity;

    if ((state.acceptedDatabases.get(fingerprint) ?? 0) < Date.now()) await this.#accept(tx, identity, state);
    return fingerprint;
  }

  /** Throws unless `tx` is in the database with this fingerprint, or in a successor of it. */
  async require(tx: Tx, fingerprint: string, key: string): Promise<void> {
    const identity = await this.#identify(tx);
    if (identity.fingerprint === fingerprint || (await this.#isRecorded(tx, identity, fingerprint))) return;

    const insert = `INSERT INTO ${RUNS_TABLE} VALUES ('${recordId(fingerprint)}', '', 0, ${NEVER_MS})`;
    throw new DatabaseSetupError(
      `a timer's callback has reached the wrong database. ${SHARDS_REMEDY}. If the database has only moved, ` +
        `create ${RUNS_TABLE} or grant access to it, and run: ${insert}. The timer's key is "${key}"`,
    );
  }

  /** Returns the fingerprint of the SDK's own connection, and records it so that it survives a failover or a move. */
  async record(state: TimerState): Promise<string> {
    const { fingerprint, isRecorded } = await this.#runs.runReadOnly(async (tx) => {
      const identity = await this.#identify(tx);
      return { ...identity, isRecorded: await this.#isRecorded(tx, identity, identity.fingerprint) };
    });
    if (isRecorded) return fingerprint;

    try {
      const row = { id: recordId(fingerprint), holder: "", generation: 0, check_ms: NEVER_MS };
      await this.#runs.runInternal((tx) => this.#runs.lock(tx, row));
    } catch (cause) {
      const risk = `${RUNS_TABLE} cannot be written, so cancelled timers may fail after the database has moved`;
      if (!state.warnings.has("record")) this.onError(new DatabaseSetupError(`${risk}: ${describe(cause)}`, { cause }));
      state.warnings.add("record");
    }
    return fingerprint;
  }

  async #accept(tx: Tx, identity: Identity, state: TimerState): Promise<void> {
    const { fingerprint } = identity;
    const accept = (): void => void state.acceptedDatabases.set(fingerprint, Infinity);

    if (!identity.isSerializable && (await this.#isRecorded(tx, identity, fingerprint))) {
      accept();
      return;
    }

    const url = this.states.url();
    const comparison = this.#context.run(() => this.#isReachable(fingerprint, url)).catch(() => undefined);
    const isReachable = (await endsWithin(comparison, COMPARISON_MAX_MS)) ? await comparison : undefined;

    if (isReachable === undefined) {
      state.acceptedDatabases.set(fingerprint, Date.now() + UNVERIFIED_MS);
      // With a pool of one, the comparison ends only after the caller's transaction.
      void comparison.then((isConfirmed) => {
        if (isConfirmed) accept();
      });
      return;
    }

    if (!isReachable && !(await this.#isRecorded(tx, identity, fingerprint))) {
      throw new DatabaseSetupError(
        `this transaction is in another database than the timers' callbacks, so its timer would never run. ${SHARDS_REMEDY}`,
      );
    }
    accept();
  }

  /** Whether callbacks to `url` reach the database with this fingerprint. `undefined` means that this is unknown. */
  async #isReachable(fingerprint: string, url: string): Promise<boolean | undefined> {
    if (this.states.url() !== url) return undefined;

    // Compare without a transaction first: on an adapter with one connection, ours would commit that of the caller.
    const direct = await this.database.withoutTransaction?.((connection) => this.#identify(connection));
    if (direct?.fingerprint === fingerprint) return true;

    // An ordinary transaction of SQLite would wait for the caller's write lock.
    if (this.database.dialect === "sqlite" && !this.database.readOnlyTransaction) return undefined;

    return this.#runs.runReadOnly(async (tx) => {
      const own = await this.#identify(tx);
      return own.fingerprint === fingerprint || this.#isRecorded(tx, own, fingerprint);
    });
  }

  async #isRecorded(tx: Tx, { canReadRecords }: Identity, fingerprint: string): Promise<boolean> {
    if (!canReadRecords) return false;

    try {
      return (await this.#runs.read(tx, [recordId(fingerprint)])).length > 0;
    } catch (error) {
      // In MySQL and SQLite, a missing or forbidden table leaves the transaction intact.
      const isUnavailable = error instanceof DatabaseSetupError || hasCode(error, ACCESS_DENIED);
      if (isUnavailable && this.database.dialect !== "postgresql") return false;
      throw error;
    }
  }

  async #identify(tx: Tx): Promise<Identity> {
    if (this.database.dialect === "postgresql") return this.#identifyPostgres(tx);

    const expressions =
      this.database.dialect === "mysql"
        ? ["@@hostname", "@@port", "DATABASE()"]
        : ["(SELECT file FROM pragma_database_list WHERE name = 'main')"];
    const values = await this.#runs.evaluate(tx, expressions);
    return { fingerprint: await this.#digest(values), canReadRecords: true, isSerializable: false };
  }

  /** Any error would abort the caller's transaction, so this asks for privileges before it uses them. */
  async #identifyPostgres(tx: Tx): Promise<Identity> {
    const values = await this.#runs.evaluate(tx, [
      "current_database()::text",
      `(pg_identify_object_as_address('pg_class'::regclass, to_regclass('${this.timersTable}'), 0)).object_names[1]`,
      "concat(inet_server_port(), ' ', extract(epoch FROM pg_postmaster_start_time()))",
      "has_function_privilege(to_regprocedure('pg_control_system()'), 'EXECUTE')::text",
      `has_table_privilege(to_regclass('${RUNS_TABLE}'), 'SELECT')::text`,
      "current_setting('transaction_isolation')",
    ]);
    const [name = "", schema = "", server = "", canIdentify, canReadRecords, isolation] = values;

    const system = canIdentify === "true" ? await this.#systemIdentifier(tx, server) : "";
    return {
      fingerprint: await this.#digest([system, name, schema]),
      canReadRecords: canReadRecords === "true",
      isSerializable: isolation === "serializable",
    };
  }

  async #systemIdentifier(tx: Tx, server: string): Promise<string> {
    const known = systemIdentifiers.get(server);
    if (known !== undefined) return known;

    const [identifier = ""] = await this.#runs.evaluate(tx, ["(pg_control_system()).system_identifier::text"]);
    systemIdentifiers.set(server, identifier);
    return identifier;
  }

  #digest(values: string[]): Promise<string> {
    return digest([...values, this.timersTable].join("\n"));
  }
}

function recordId(fingerprint: string): string {
  return `xcron-database-${fingerprint}`;
}
