// Serves the shop on Express.
import express from "express";
import { expressHandler } from "xcron/express";
import type { Shop } from "./shop.cjs";

export async function serve({ endpoints, act, ready }: Shop) {
  await ready;
  const app = express();
  for (const [name, endpoint] of Object.entries(endpoints)) app.post(`/xcron/${name}`, expressHandler(endpoint));
  app.post("/:action", express.json(), async ({ body, params }, response) => {
    const { status, text } = await act(params.action, body);
    response.status(status).send(text);
  });
  app.listen(Number(process.env.PORT), "127.0.0.1");
}
