import { defineConfig } from "vitest/config";

// The limits only end a test that hangs: nothing here asserts a duration.
export default defineConfig({
  test: { testTimeout: 120_000, hookTimeout: 60_000, maxWorkers: 2, unstubEnvs: true, silent: "passed-only" },
});
