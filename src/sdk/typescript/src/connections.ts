// Ends a connection of `pg` or `mysql2` on both sides, without waiting for its statement.
import { XcronError } from "./errors.js";
import { endsWithin } from "./util.js";

/** How long PostgreSQL gets to take a cancel request. A server that has vanished never does. */
export const CANCEL_MAX_MS = 2_000;

interface Socket {
  destroy(): void;
  destroyed?: boolean;
  remoteAddress?: string | undefined;
  remotePort?: number | undefined;
}

/** The `Connection` of `pg`, which speaks the wire protocol. */
interface Wire {
  stream?: Socket;
  connect(portOrPath: number | string, host?: string): void;
  cancel(processId: unknown, secretKey: unknown): void;
  on(event: "connect" | "end" | "error", listener: (error: Error) => void): unknown;
}

interface DriverConnection {
  /** Only `mysql2` has this method, and only `pg` has the other members. */
  destroy?(): void;
  end?(): unknown;
  connection?: Wire;
  host: string;
  port: number;
  processID?: unknown;
  secretKey?: unknown;
  readyForQuery?: boolean;
  _queryable?: boolean;
}

const closings = new WeakMap<object, Promise<void>>();

/** Closes the connection, and logs a failure. Do not release it to its pool before this has resolved. */
export function closeConnection(connection: unknown): Promise<void> {
  const driver = connection as DriverConnection;
  const closing = closings.get(driver) ?? close(driver).catch(warnOfUncut);

  closings.set(driver, closing);
  return closing;
}

/** Resolves at once, unless `closeConnection` is still at work on the connection. */
export async function whenClosed(connection: unknown): Promise<void> {
  await closings.get(connection as object);
}

export function warnOfUncut(cause: unknown): void {
  console.warn("xcron: a database connection passed its deadline, but could not be cut:", cause);
}

async function close(driver: DriverConnection): Promise<void> {
  if (driver.destroy) {
    driver.destroy();
    return;
  }

  const wire = driver.connection;
  const socket = wire?.stream;
  if (!wire || !socket) throw new XcronError("it is neither a connection of pg nor of mysql2");

  // This makes `pg` refuse further statements, and its pool drop the client even if an ORM releases it meanwhile.
  driver._queryable = false;
  // PostgreSQL does not notice a closed socket while a statement waits. A pooler ignores a request after the close.
  if (!socket.destroyed && driver.readyForQuery !== true) {
    await cancelStatement(driver, wire).catch((cause: unknown) => {
      console.warn("xcron: a statement passed its deadline, but PostgreSQL took no cancel request:", cause);
    });
  }

  // `end` prevents an error event. By itself, it would wait for the server.
  const ended = Promise.resolve(driver.end?.());
  socket.destroy();
  // Knex would hand the connection out again until it has seen the socket close.
  await endsWithin(ended, CANCEL_MAX_MS);
}

async function cancelStatement({ host, port, processID, secretKey }: DriverConnection, wire: Wire): Promise<void> {
  const request = new (wire.constructor as new () => Wire)();
  // The server closes the connection when it has passed the request on.
  const taken = new Promise<unknown>((resolve, reject) => {
    request.on("connect", () => request.cancel(processID, secretKey));
    request.on("end", resolve);
    request.on("error", reject);
  });

  // The host's name may have several addresses, or lead to another server by now.
  if (host.startsWith("/")) request.connect(`${host}/.s.PGSQL.${port}`);
  else request.connect(wire.stream?.remotePort ?? port, wire.stream?.remoteAddress ?? host);

  const isInTime = await endsWithin(taken, CANCEL_MAX_MS);
  request.stream?.destroy();

  if (!isInTime) throw new XcronError(`no response within ${CANCEL_MAX_MS / 1_000} s`);
  await taken;
}
