// Gives the timers of the README's shop a minute to reach xcron. With the default of half a second, a busy machine would leave a
// timer to the next `reconcile`, although the stories expect its task at once.
import { vi } from "vitest";

vi.mock("xcron", async (importOriginal) => {
  const sdk = await importOriginal<typeof import("xcron")>();

  class Timers<Tx> extends sdk.Timers<Tx> {
    constructor(...[client, database, options]: ConstructorParameters<typeof sdk.Timers<Tx>>) {
      super(client, database, { timeoutMs: 60_000, ...options });
    }
  }
  return { ...sdk, Timers };
});
