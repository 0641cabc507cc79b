// Your authentication middleware must let this route through.
import { shop } from "../../shop";

export const POST = async (request: Request) => (await shop()).receive(request);
