/**
 * Writes traces of UDP connections for debugging: one qlog file per peer and incarnation. Writes are asynchronous,
 * and a trace stops at its size limit.
 */
import type { NodeId } from "../../../core/ids.ts";
import { qlogHead, qlogRecord, type TraceEvent } from "../../network/link/udp/trace.ts";
import { appendText, joinPath, makeDirectory } from "../../runtime/system.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import type { Timers } from "../../util/timer.ts";

const writeMs = 200;
const fileBytesMax: number = 64 << 20;

interface Trace {
  readonly path: string;
  waiting: string;
  bytes: number;
}

export class Traces {
  readonly #pathOf: (peer: NodeId) => string;
  readonly #log: (message: string) => void;
  readonly #traces = new Map<NodeId, Trace>();
  readonly #clock: Timers;
  #cancelTimer: (() => void) | undefined;
  #writing: Promise<void> = Promise.resolve();
  #failed = false;

  private constructor(clock: Timers, pathOf: (peer: NodeId) => string, log: (message: string) => void) {
    this.#clock = clock;
    this.#pathOf = pathOf;
    this.#log = log;
  }

  /** `incarnation` distinguishes the files of different runs of the node. Throws if the directory cannot be created. */
  static async open(
    directory: string,
    options: {
      readonly clock: Timers;
      readonly self: string;
      readonly incarnation: string;
      readonly nameOf: (peer: NodeId) => string;
      readonly log: (message: string) => void;
    },
  ): Promise<Traces> {
    await makeDirectory(directory);
    const { clock, self, incarnation, nameOf, log } = options;
    return new Traces(
      clock,
      (peer) => joinPath(directory, `${self}-${nameOf(peer)}-${incarnation}.qlog`),
      log,
    );
  }

  readonly add = (peer: NodeId, event: TraceEvent): void => {
    if (this.#failed) return;
    let trace = this.#traces.get(peer);
    if (trace === undefined) {
      trace = { path: this.#pathOf(peer), waiting: qlogHead("initiator"), bytes: 0 };
      this.#traces.set(peer, trace);
    }
    if (trace.bytes >= fileBytesMax) return;
    const record = qlogRecord(event);
    trace.waiting += record;
    trace.bytes += record.length;
    if (trace.bytes >= fileBytesMax) {
      this.#log(`The trace ${trace.path} has reached its size limit and is stopped`);
    }
    this.#cancelTimer ??= this.#clock.after(writeMs, () => this.#write());
  };

  /** Resolves when everything is written. */
  async close(): Promise<void> {
    this.#cancelTimer?.();
    this.#write();
    await this.#writing;
  }

  #write(): void {
    this.#cancelTimer = undefined;
    this.#writing = this.#writing.then(async () => {
      for (const trace of this.#traces.values()) {
        const { waiting } = trace;
        trace.waiting = "";
        if (waiting !== "") await appendText(trace.path, waiting);
      }
    }).catch((error: unknown) => {
      if (!this.#failed) {
        this.#log(`Cannot write link traces, so tracing is disabled: ${describeSystemError(error)}`);
      }
      this.#failed = true;
    });
  }
}
