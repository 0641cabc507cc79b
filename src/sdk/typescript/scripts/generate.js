// Writes what the SDK takes from the OpenAPI document of a node. Usage: node generate.js PROGRAM FOLDER
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { argv } from "node:process";
import { createInterface } from "node:readline";
import openapiTS, { astToString } from "openapi-typescript";

const [program, folder] = argv.slice(2);
const NOTICE = "// Generated from the OpenAPI document by `scripts/renew.sh`. Do not edit.\n\n";

async function readDocument() {
  const data = await mkdtemp(join(tmpdir(), "xcron-openapi-"));
  const options = ["--data", join(data, "node"), "--listen", "127.0.0.1:0", "--groups", "1", "--until-stdin-ends"];
  const node = spawn(program, ["serve", ...options], { stdio: ["pipe", "pipe", "ignore"], timeout: 60_000 });
  const closed = once(node, "close");
  try {
    for await (const line of createInterface(node.stdout)) {
      const origin = /http:\/\/127\.0\.0\.1:\d+/.exec(line);
      if (origin) return await (await globalThis.fetch(`${origin[0]}/openapi.json`)).json();
    }
    throw new Error(`${program} did not start`);
  } finally {
    node.kill();
    await closed;
    await rm(data, { recursive: true });
  }
}

const document = await readDocument();
const takesNamespace = ({ parameters = [] }) => parameters.some((it) => it.in === "query" && it.name === "namespace");
const unscoped = Object.entries(document.paths).flatMap(([path, methods]) =>
  Object.entries(methods)
    .filter(([, operation]) => !takesNamespace(operation))
    .map(([method]) => `  "${method.toUpperCase()} ${path}",\n`),
);

await mkdir(folder, { recursive: true });
// A field with a default is optional in a request.
const types = await openapiTS(document, { defaultNonNullable: false });
await writeFile(join(folder, "openapi.ts"), NOTICE + astToString(types));
await writeFile(
  join(folder, "routes.ts"),
  `${NOTICE}/** The routes that take no \`namespace\`. */\nexport const UNSCOPED: readonly string[] = [\n${unscoped.join("")}];\n`,
);
