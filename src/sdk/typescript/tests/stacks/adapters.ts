// Every adapter of the SDK, on a pool of the given size that closes when the test ends.
import { PrismaMariaDb } from "@prisma/adapter-mariadb";
import { PrismaPg } from "@prisma/adapter-pg";
import { sql } from "drizzle-orm";
import { drizzle as drizzleMysql } from "drizzle-orm/mysql2";
import { drizzle as drizzlePg } from "drizzle-orm/node-postgres";
import { drizzle as drizzlePostgresJs } from "drizzle-orm/postgres-js";
import knex from "knex";
import { createPool } from "mysql2/promise";
import { Pool } from "pg";
import postgresJs from "postgres";
import { DataSource } from "typeorm";
import { onTestFinished } from "vitest";
import { type Database, fromDrizzle, fromKnex, fromPostgresJs, fromPrisma, fromTypeOrm, mysql, postgres } from "xcron";
import { PrismaClient as MysqlPrisma } from "../conformance/mysql/generated/client.js";
import { PrismaClient as PgPrisma } from "../conformance/postgresql/generated/client.js";

type Adapters = Record<string, (url: string, size: number) => Database<unknown> | Promise<Database<unknown>>>;

export const ignore = () => undefined;

/** Does not wait: after a lost connection, some pools fail to close, and Drizzle may never return its client. */
function closing<Name extends string, T extends Record<Name, () => unknown>>(method: Name, client: T): T {
  onTestFinished(() => void Promise.allSettled([client[method]()]));
  return client;
}

export const openKnex = (client: string, connection: string, max: number) =>
  closing("destroy", knex({ client, connection, pool: { min: 0, max } }));
const openTypeOrm = (type: "mysql" | "postgres", url: string, poolSize: number) =>
  closing("destroy", new DataSource({ type, url, poolSize })).initialize();
const openPg = (connectionString: string, max: number) =>
  closing("end", new Pool({ connectionString, max })).on("error", ignore).on("connect", (client) => client.on("error", ignore));
const openMysql = (uri: string, connectionLimit: number) => closing("end", createPool({ uri, connectionLimit }));

function openPostgresJs(url: string, max: number) {
  const client = postgresJs(url, { max });
  onTestFinished(() => client.end({ timeout: 0 }));
  return client;
}

export function openMysqlPrisma(url: string, size: number) {
  const adapter = new PrismaMariaDb(`${url}?connectionLimit=${size}&connectTimeout=30000`);
  return closing("$disconnect", new MysqlPrisma({ adapter, transactionOptions: { maxWait: 60_000 } }));
}

export const POSTGRES_ADAPTERS: Adapters = {
  pg: (url, size) => postgres(openPg(url, size)),
  Prisma(url, size) {
    const client = new PgPrisma({ adapter: new PrismaPg(openPg(url, size)), transactionOptions: { maxWait: 60_000 } });
    return fromPrisma(client, "postgresql");
  },
  Drizzle: (url, size) => fromDrizzle(drizzlePg({ client: openPg(url, size) }), "postgresql", sql),
  Knex: (url, size) => fromKnex(openKnex("pg", url, size), "postgresql"),
  TypeORM: async (url, size) => fromTypeOrm(await openTypeOrm("postgres", url, size), "postgresql"),
  "postgres.js": (url, size) => fromPostgresJs(openPostgresJs(url, size)),
  "Drizzle on postgres.js": (url, size) => fromDrizzle(drizzlePostgresJs({ client: openPostgresJs(url, size) }), "postgresql", sql),
};

export const MYSQL_ADAPTERS: Adapters = {
  mysql2: (url, size) => mysql(openMysql(url, size)),
  Prisma: (url, size) => fromPrisma(openMysqlPrisma(url, size), "mysql"),
  Drizzle: (url, size) => fromDrizzle(drizzleMysql({ client: openMysql(url, size) }), "mysql", sql),
  Knex: (url, size) => fromKnex(openKnex("mysql2", url, size), "mysql"),
  TypeORM: async (url, size) => fromTypeOrm(await openTypeOrm("mysql", url, size), "mysql"),
};
