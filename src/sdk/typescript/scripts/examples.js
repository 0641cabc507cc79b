// Writes each TypeScript example of a README to the file that its first line names.
// Usage: node examples.js README FOLDER [--recipes]. A recipe is an example whose name has a folder.
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { argv } from "node:process";

const [readme, folder, flag] = argv.slice(2);
for (const [, code] of readFileSync(readme, "utf8").matchAll(/^```ts\n(.*?)^```$/gms)) {
  const name = /^\/\/ ([\w./-]+\.ts)\b/.exec(code);
  if (!name) throw new Error(`this example has no file name, so no test can run it:\n${code}`);
  if (name[1].includes("/") !== (flag === "--recipes")) continue;
  const path = join(folder, name[1]);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, code);
}
