/**
 * Fetches one partition's results for the calls of this process. A result has the same offset as its command, so the
 * receiver reads only the range of offsets that calls are waiting for, and nothing while no call waits.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { LogPage, Version } from "../../services/api.ts";
import { isTemporary } from "../../services/call/retry.ts";
import { sleep, type Timers } from "../util/timer.ts";
import type { Call } from "./call.ts";
import { jsonBytesMax } from "./json.ts";
import { type Notice, parseObject, type PartitionLogs, type ResultRecord } from "./records.ts";

interface Awaited {
  readonly call: Call;
  readonly offset: number;
  /**
   * The position at which the command was stored. Reading `after` it fails if a rollback of the log has lost the
   * command.
   */
  readonly position: Version;
}

/** The duration of a long poll. If one returns no result, the receiver reads the notices to find out why. */
const waitMs = 500;
const retryMs = 100;
const pageRecords = 10_000;

export class Receiver {
  readonly #partition: string;
  readonly #logs: PartitionLogs;
  readonly #clock: Timers;
  #awaited: Awaited[] = [];
  #isReading = false;
  /** Why no result has arrived, as far as that is known. */
  #cause: string | null = null;

  constructor(partition: string, logs: PartitionLogs, clock: Timers) {
    this.#partition = partition;
    this.#logs = logs;
    this.#clock = clock;
  }

  await(call: Call, offset: number, position: Version): void {
    call.awaited.set(this.#partition, this.#why);
    this.#awaited.push({ call, offset, position });
    if (!this.#isReading) void this.#read();
  }

  readonly #why = (): string =>
    `no replica of "${this.#partition}" has responded${this.#cause === null ? "" : `: ${this.#cause}`}`;

  async #read(): Promise<void> {
    this.#isReading = true;
    // Yield once, so that the other calls of the same append are added before the first read.
    await null;
    while ((this.#awaited = this.#awaited.filter(this.#isOpen)).length > 0) {
      const first = this.#awaited.reduce((a, b) => b.offset < a.offset ? b : a);
      const last = this.#awaited.reduce((offset, one) => Math.max(offset, one.offset), 0);
      try {
        // With `clamp`, a read beyond the end waits for the next record.
        const page = await this.#logs.results.read({
          from: first.offset,
          limit: Math.min(last - first.offset + 1, pageRecords),
          clamp: true,
          waitMs,
          consistency: "session",
          after: first.position,
        });
        this.#deliver(page, first.offset);
        this.#cause = page.records.length > 0 ? null : await this.#causeAt(page.tail);
      } catch (error) {
        if (!isTemporary(error)) this.#failAt(first.position, error);
        else {
          this.#cause = error.message;
          await sleep(this.#clock, Math.max(retryMs, error.retryAfterMs ?? 0));
        }
      }
    }
    this.#cause = null;
    this.#isReading = false;
  }

  readonly #isOpen = ({ call }: Awaited): boolean => !call.isOver && call.awaited.has(this.#partition);

  #deliver({ records, next }: LogPage, from: number): void {
    const start = next - records.length;
    for (const { call, offset } of this.#awaited) {
      if (offset >= next || offset < Math.min(from, start)) continue;
      if (offset >= start) this.#settle(call, parseObject(records[offset - start]!.text()));
      else call.fail("trimmed", `"${this.#partition}" no longer keeps its result`);
    }
  }

  #settle(call: Call, { id, result, error }: ResultRecord): void {
    const name = `"${this.#partition}"`;
    if (id !== call.terms.id) {
      MARK: mark?.("state machine: a caller finds the result of another command");
      call.outcome = "unknown";
      call.fail(
        "compacted",
        `the logs of ${name} were rolled back, and have another command's result in its place`,
      );
    } else if (error === undefined) call.receive(this.#partition, result);
    else if (error === "skipped") {
      call.outcome = call.terms.partitions.length === 1 ? "none" : "unknown";
      call.fail("cancelled", `an operator has skipped it in ${name}`);
    } else if (error === "too-large") {
      call.fail(error, `the result of ${name} has over ${jsonBytesMax} bytes`);
    } else {call.fail(
        "unsupported-type",
        `the result of ${name} is not a JSON value; its replicas report why`,
      );}
  }

  /**
   * Explains why offset `tail` has no result. The read is linearizable, so it also makes the client fail over from a
   * node that is cut off from the cluster.
   */
  async #causeAt(tail: number): Promise<string> {
    const page = await this.#logs.notices.read({ from: "tail-1", timeoutMs: 2_000 })
      .catch((error: unknown) => isTemporary(error) ? Promise.reject(error) : null);
    const notice: Partial<Notice> = parseObject(page?.records[0]?.text() ?? "");
    if (notice.offset === tail) return `one has reported: ${notice.message}`;
    return `none is running, or all are busy or behind; the next result is that of offset ${tail}`;
  }

  #failAt(position: Version, error: unknown): void {
    const { code, message } = error instanceof CarillonError
      ? error
      : new CarillonError("internal", String(error));
    for (const awaited of this.#awaited) {
      if (awaited.position !== position) continue;
      if (code === "compacted" || code === "not-found") awaited.call.outcome = "unknown";
      awaited.call.fail(code, message, error);
    }
  }
}
