// The shop on Express and postgres.js, which renames the columns to camel case here.
import postgres from "postgres";
import { fromPostgresJs } from "xcron";
import { serve } from "./express.cjs";
import { openShop, poolSize, url } from "./shop.cjs";

const sql = postgres(url, { max: poolSize, transform: postgres.camel });
await serve(openShop(fromPostgresJs(sql), sql, (tx, effect) => tx`INSERT INTO effects ${tx(effect)}`));
