// The shop on Next.js, and on Drizzle over postgres.js.
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/postgres-js";
import { fromDrizzle } from "xcron";
import { fetchHandler } from "xcron/fetch";
import { openShop, poolSize, type Shop, url } from "../../../shop.cjs";

let shop: Shop | undefined;

function open(): Shop {
  const db = drizzle({ connection: { url, max: poolSize } });
  return openShop(fromDrizzle(db, "postgresql", sql), db, (tx, { name, what }) =>
    tx.execute(sql`INSERT INTO effects VALUES (${name}, ${what})`),
  );
}

export async function POST(request: Request): Promise<Response> {
  shop ??= open();
  const [, action, name] = new URL(request.url).pathname.split("/");
  if (action === "xcron") return fetchHandler(shop.endpoints[name])(request);
  const { status, text } = await shop.act(action, await request.json());
  return new Response(text, { status });
}
