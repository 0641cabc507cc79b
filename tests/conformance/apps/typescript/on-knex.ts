// The shop on Express and Knex.
import knex from "knex";
import { fromKnex } from "xcron";
import { serve } from "./express.cjs";
import { dialect, openShop, poolSize, poolWaitMs, url } from "./shop.cjs";

const client = dialect === "mysql" ? "mysql2" : "pg";
const db = knex({ client, connection: url, pool: { max: poolSize }, acquireConnectionTimeout: poolWaitMs });
await serve(openShop(fromKnex(db, dialect), db, (tx, effect) => tx("effects").insert(effect)));
