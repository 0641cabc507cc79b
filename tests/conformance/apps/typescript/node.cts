// The shop on Express and a plain driver. This file is CommonJS, and is compiled with `module: node16`.
import Sqlite from "libsql";
import { createPool } from "mysql2/promise";
import { Pool, type PoolClient } from "pg";
import { type Database, mysql, postgres, sqlite } from "xcron";
import { serve } from "./express.cjs";
import { openShop, pgOptions, poolSize, url } from "./shop.cjs";

function start<Tx>(database: Database<Tx>, loose: unknown) {
  const insert = `INSERT INTO effects VALUES (${database.dialect === "postgresql" ? "$1, $2" : "?, ?"})`;
  void serve(openShop(database, loose, (tx, { name, what }) => database.query(tx, insert, [name, what])));
}

if (url.startsWith("postgresql")) {
  const pool = new Pool(pgOptions);
  start(postgres<PoolClient>(pool), pool);
} else if (url.startsWith("mysql")) {
  const pool = createPool({ uri: url, connectionLimit: poolSize });
  start(mysql(pool), pool);
} else {
  const db = new Sqlite(url.slice("sqlite:///".length), { timeout: 30_000 });
  start(sqlite(db), db);
}
