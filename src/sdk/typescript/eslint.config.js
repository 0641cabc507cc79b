import js from "@eslint/js";
import typescript from "typescript-eslint";

export default [
  { ignores: ["dist"] },
  js.configs.recommended,
  ...typescript.configs.strict,
  // A module of NestJS is an empty class.
  { rules: { "@typescript-eslint/no-extraneous-class": ["error", { allowWithDecorator: true }] } },
  {
    files: ["**/*.cjs"],
    languageOptions: { sourceType: "commonjs" },
    rules: { "@typescript-eslint/no-require-imports": "off" },
  },
  // tsc checks the tests against the installed package, so only the source needs the slower rules.
  ...typescript.configs.strictTypeCheckedOnly.map((config) => ({ ...config, files: ["src/*.ts"] })),
  {
    files: ["src/*.ts"],
    languageOptions: { parserOptions: { project: "tsconfig.json", tsconfigRootDir: import.meta.dirname } },
    rules: {
      "@typescript-eslint/explicit-function-return-type": ["error", { allowExpressions: true }],
      "@typescript-eslint/no-confusing-void-expression": ["error", { ignoreArrowShorthand: true }],
      "@typescript-eslint/restrict-template-expressions": ["error", { allowNumber: true }],
    },
  },
];
