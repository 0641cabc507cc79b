// The application's own routes in the README's recipe.
import { shop } from "../../../shop";

export async function POST(request: Request): Promise<Response> {
  const [action, id] = new URL(request.url).pathname.split("/").slice(2);
  return Response.json({ result: await (await shop())[action as "placeOrder" | "payOrder"](id) });
}
