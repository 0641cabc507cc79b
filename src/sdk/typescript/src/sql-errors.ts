// Recognizes the errors of databases inside the wrappers of drivers and ORMs.
import { describe } from "./errors.js";
import { isRecord } from "./util.js";

/** Each list has PostgreSQL's SQLSTATE first, then MySQL's error numbers, then the codes of SQLite or Prisma. */
export const LOCK_TIMEOUT = ["55P03", "1205", "3572", "SQLITE_BUSY"];
export const WRITE_CONFLICT = ["40001", "40P01", "1020", "1213", "P2034"];
export const MISSING_TABLE = ["42P01", "1146"];
export const ACCESS_DENIED = ["42501", "1142", "1143"];
export const ISOLATION_ALREADY_SET = ["25001"];

/**
 * Returns the error and those nested in it. Drizzle wraps the driver's error in `cause`, TypeORM in `driverError`, and
 * Prisma in `meta.driverAdapterError`.
 */
function layers(error: unknown, depth = 5): Record<string, unknown>[] {
  if (!isRecord(error) || depth === 0) return [];
  return [error, ...layers(error.cause ?? error.driverError ?? error.meta ?? error.driverAdapterError, depth - 1)];
}

export function hasCode(error: unknown, codes: string[]): boolean {
  const found = layers(error).flatMap(({ code, errno, originalCode }) => [code, errno, originalCode]);
  return found.some((code) => codes.includes(String(code)));
}

/** Whether the code or message of any nested error matches. For errors that some drivers give no distinct code. */
export function mentions(error: unknown, pattern: RegExp): boolean {
  return layers(error).some((layer) => pattern.test(`${String(layer.code)} ${describe(layer)}`));
}
