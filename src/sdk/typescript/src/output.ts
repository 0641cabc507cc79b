// What a long job writes with `log`: a bounded buffer, and the loop that shows it in xcron while the job runs.
import { RejectedError, UnexpectedResponseError } from "./errors.js";
import type { Schemas } from "./types.js";
import { clip, decode, encode, sleep } from "./util.js";

const OUTPUT_BYTES_MAX = 16 << 10;
const CUT_MARK = "[earlier output omitted]\n";
const LINE_FEED = 0x0a;
/** The wait before the first update. A shorter job sends its output only in its final report. */
const FIRST_PAUSE_MS = 1_000;
const PAUSE_MS = 3_000;
/** Unchanged output is sent again after this many pauses, because a failover loses the copy in a node's memory. */
const RESEND_PAUSES = 3;
/** The wait after a 4xx response, which an immediate repeat would get again. */
const REFUSED_PAUSE_MS = 60_000;

type SendUpdate = (update: Schemas["OutputUpdate"]) => Promise<void>;

/** The end of a job's output. Nothing waits for its updates, so a slow node cannot delay the job or a report. */
export class JobOutput {
  readonly #send: SendUpdate;
  readonly #ended: AbortSignal;
  #text = "";
  #lines = 0;

  constructor(send: SendUpdate, ended: AbortSignal) {
    this.#send = send;
    this.#ended = ended;
  }

  append(text: string): void {
    if (this.#lines === 0) void this.#sendUntilEnded();

    const line = text.endsWith("\n") ? text : `${text}\n`;
    for (let index = line.indexOf("\n"); index >= 0; index = line.indexOf("\n", index + 1)) this.#lines++;
    this.#text += line;

    // A character takes at least one byte. Keep one too many, from which `tail` sees that the start is missing.
    if (this.#text.length > 2 * OUTPUT_BYTES_MAX) this.#text = this.#text.slice(-OUTPUT_BYTES_MAX - 1);
  }

  /** Returns a final report with the logged lines before its own output, so that the lines are cut first. */
  addedTo(report: Schemas["ReportRequest"]): Schemas["ReportRequest"] {
    const text = this.#text + (report.output ?? "");
    return text === "" ? report : { ...report, output: tail(text) };
  }

  async #sendUntilEnded(): Promise<void> {
    let pauseMs = FIRST_PAUSE_MS;
    let sentLines = 0;
    let pausesSinceSent = 0;

    for (;;) {
      await sleep(pauseMs, this.#ended);
      if (this.#ended.aborted) return;
      pauseMs = PAUSE_MS;
      pausesSinceSent++;

      const lines = this.#lines;
      if (lines === sentLines && pausesSinceSent < RESEND_PAUSES) continue;

      try {
        await this.#send({ output: tail(this.#text), lines });
        sentLines = lines;
        pausesSinceSent = 0;
      } catch (error) {
        if (isRefusal(error)) pauseMs = REFUSED_PAUSE_MS;
      }
    }
  }
}

function isRefusal(error: unknown): boolean {
  const hasStatus = error instanceof RejectedError || error instanceof UnexpectedResponseError;
  return hasStatus && error.status >= 400 && error.status < 500;
}

/** Returns as much of the end of the text as a node accepts, with a mark if the start was cut. */
function tail(text: string): string {
  const bytes = encode(text);
  if (bytes.length <= OUTPUT_BYTES_MAX) return decode(bytes);

  // Cut between lines if possible, because a node cannot redact half a secret.
  const room = OUTPUT_BYTES_MAX - CUT_MARK.length;
  const lineFeed = bytes.subarray(0, -1).indexOf(LINE_FEED, bytes.length - room - 1);
  if (lineFeed < 0) return CUT_MARK + clip(text, room, "end");

  return CUT_MARK + decode(bytes.subarray(lineFeed + 1));
}
