// Writes each TypeScript example of a README to the file that its first line names.
// Usage: node examples.js README FOLDER
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { argv } from "node:process";

const [readme, folder] = argv.slice(2);
mkdirSync(folder, { recursive: true });
for (const [, code] of readFileSync(readme, "utf8").matchAll(/^```ts\n(.*?)^```$/gms)) {
  const name = /^\/\/ ([\w.-]+\.ts)\b/.exec(code);
  if (!name) throw new Error(`this example has no file name, so no test can run it:\n${code}`);
  writeFileSync(join(folder, name[1]), code);
}
