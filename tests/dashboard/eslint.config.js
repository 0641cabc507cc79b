import js from "@eslint/js";
import globals from "globals";

export default [
  // These are older than the linter, and stay as they are.
  { ignores: ["assets/{charts,dev,keys,live,page,parts,preview}.js"] },
  js.configs.recommended,
  { files: ["assets/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["*.js"], languageOptions: { globals: globals.node } },
];
