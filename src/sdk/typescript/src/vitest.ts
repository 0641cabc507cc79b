import { test as base, type TestAPI } from "vitest";
import { TestNode, type TestNodeOptions } from "./testing.js";

export type { Attempt, TestNode, TestNodeOptions } from "./testing.js";

/** Vitest's `test` with the fixture `xcron`: a fresh node for each test that names it. */
export function createTest(options?: TestNodeOptions): TestAPI<{ xcron: TestNode }> {
  return base.extend<{ xcron: TestNode }>({
    // eslint-disable-next-line no-empty-pattern -- Vitest reads a fixture's dependencies from this pattern.
    xcron: async ({}, use) => {
      const node = await TestNode.start(options);
      try {
        await use(node);
      } finally {
        await node.stop();
      }
    },
  });
}

/** Vitest's `test` with the fixture `xcron`, which starts a node with the default options. */
export const test: TestAPI<{ xcron: TestNode }> = createTest();
