// The `log` function that a receiver adds to runs and jobs.
import type { JobOutput } from "./output.js";
import type { Run } from "./run.js";

/**
 * Added to every `Run` and `Job` that a handler receives. It is a separate type, so that a `Run` or `Job` that a test
 * constructs needs no `log`. Give the parameter of a separate handler function the type `Job & RunLog` or `Run & RunLog`.
 */
export interface RunLog {
  /**
   * Writes a line to the receiver's `onLog`. In a long job, xcron also shows it as the job's output. Never waits for
   * xcron, and never throws.
   */
  readonly log: (text: string) => void;
}

export type OnLog = (text: string, run: Run) => unknown;

function logToConsole(text: string, run: Run): void {
  console.info("xcron: run %s of task %s: %s", run.id, run.task, text);
}

/** Creates a run's `log`. Only a long job has an `output`. */
export function createLog(run: Run, onLog: OnLog = logToConsole, output?: JobOutput): RunLog["log"] {
  // JavaScript may pass any value, such as an error.
  const write = async (value: unknown): Promise<void> => {
    const text = String(value);
    output?.append(text);
    await onLog(text, run);
  };

  return (text) => {
    write(text).catch((error: unknown) => console.error("xcron: log failed:", error));
  };
}

/** Adds `log` to a plain run. The property is not enumerable, so that the run can still be posted to a worker thread. */
export function withLog<Body>(run: Run<Body>, onLog: OnLog | undefined): Run<Body> & RunLog {
  const property = { value: createLog(run, onLog), writable: true, configurable: true };
  return Object.defineProperty(run as Run<Body> & RunLog, "log", property);
}
