/**
 * The open-loop load process: sends requests at a fixed rate, without waiting for responses. Prints `phase N` when each
 * phase begins, and one line of JSON at the end.
 */
import type { Endpoint, Send } from "../protocols/client.ts";
import type { Work } from "../protocols/request.ts";
import { Histogram, type HistogramData } from "../report/histogram.ts";
import { connectClients } from "./clients.ts";
import { type KeyOrder, keyPicker } from "./picker.ts";

export interface OpenPlan {
  readonly work: Work;
  readonly targets: readonly Endpoint[];
  /** Connections per target, and streams per connection. Excess requests are counted as unsent. */
  readonly connections: number;
  readonly streams: number;
  /** Queues excess requests instead; their latency includes the wait. Default false. */
  readonly queue?: boolean;
  readonly keys: number;
  /** Default 0. */
  readonly firstKey?: number;
  /** Default `random`. */
  readonly order?: KeyOrder;
  readonly sliceMs: number;
  readonly phases: readonly { readonly perSecond: number; readonly forMs: number }[];
}

/** The requests of one short interval. */
export interface Slice {
  readonly phase: number;
  due: number;
  unsent: number;
  done: number;
  refused: number;
  /** Responses with any other status; status 0 means that the connection broke. */
  readonly failed: Record<number, number>;
  /** Latency of the slowest successful request. */
  slowestMs: number;
}

export interface OpenOutcome {
  readonly slices: readonly Slice[];
  /** Per phase. */
  readonly done: readonly HistogramData[];
  readonly refused: readonly HistogramData[];
  /** CPU time of this process, per phase. */
  readonly cpuSeconds: readonly number[];
}

const tickMs = 2;

interface Channel {
  readonly send: Send;
  readonly free: number[];
  readonly sentAt: Float64Array;
  readonly phaseOf: Uint8Array;
  /** Requests that wait for a stream. */
  readonly queued: { readonly phase: number; readonly at: number }[];
}

class OpenLoad {
  readonly slices: Slice[] = [];
  readonly done: Histogram[];
  readonly refused: Histogram[];
  readonly cpuSeconds: number[] = [];
  readonly #plan: OpenPlan;
  readonly #nextKey: () => number | null;
  readonly #channels: Channel[] = [];
  #next = 0;

  constructor(plan: OpenPlan) {
    this.#plan = plan;
    this.#nextKey = keyPicker({
      firstKey: 0,
      order: "random",
      ...plan,
    });
    this.done = plan.phases.map(() => new Histogram());
    this.refused = plan.phases.map(() => new Histogram());
  }

  async connect(): Promise<void> {
    const { targets, connections, streams, work } = this.#plan;
    for (let count = 0; count < connections; count++) {
      for (const target of targets) {
        const channel: Omit<Channel, "send"> = {
          free: Array.from({ length: streams }, (_, stream) => stream),
          sentAt: new Float64Array(streams),
          phaseOf: new Uint8Array(streams),
          queued: [],
        };
        const send = await connectClients(
          work,
          target,
          { clients: streams, connections: 1 },
          (stream, status) => this.#onResponse(channel as Channel, stream, status),
        );
        this.#channels.push(Object.assign(channel, { send }));
      }
    }
  }

  async run(): Promise<void> {
    for (const [phase, { perSecond, forMs }] of this.#plan.phases.entries()) {
      console.log(`phase ${phase}`);
      const began = performance.now();
      const cpuBefore = process.cpuUsage();
      let sent = 0;
      for (let now = began; now < began + forMs; now = performance.now()) {
        const slice = this.#slice(phase, began);
        const due = Math.floor((now - began) * perSecond / 1_000);
        for (; sent < due; sent++) {
          slice.due++;
          if (!this.#send(phase)) slice.unsent++;
        }
        await Bun.sleep(tickMs);
      }
      const { user, system } = process.cpuUsage(cpuBefore);
      this.cpuSeconds.push((user + system) / 1e6);
    }
  }

  #slice(phase: number, began: number): Slice {
    const last = this.slices.at(-1);
    const at = Math.floor((performance.now() - began) / this.#plan.sliceMs);
    const inPhase = this.slices.filter((slice) => slice.phase === phase).length;
    if (last === undefined || inPhase <= at) {
      for (let missing = inPhase; missing <= at; missing++) {
        this.slices.push({ phase, due: 0, unsent: 0, done: 0, refused: 0, failed: {}, slowestMs: 0 });
      }
    }
    return this.slices.at(-1)!;
  }

  #send(phase: number): boolean {
    const channel = this.#channels[this.#next++ % this.#channels.length]!;
    const stream = channel.free.pop();
    if (stream !== undefined) this.#start(channel, stream, phase, performance.now());
    else if (this.#plan.queue === true) channel.queued.push({ phase, at: performance.now() });
    else return false;
    return true;
  }

  #start(channel: Channel, stream: number, phase: number, at: number): void {
    const key = this.#nextKey();
    if (key === null) {
      throw new Error(`Cannot send more requests: all ${this.#plan.keys} keys have been used`);
    }
    channel.sentAt[stream] = at;
    channel.phaseOf[stream] = phase;
    channel.send(stream, this.#plan.work.operation, key);
  }

  #onResponse(channel: Channel, stream: number, status: number): void {
    const ms = performance.now() - channel.sentAt[stream]!;
    const phase = channel.phaseOf[stream]!;
    const slice = this.slices.at(-1)!;
    if (status !== 0) {
      const next = channel.queued.shift();
      if (next === undefined) channel.free.push(stream);
      else this.#start(channel, stream, next.phase, next.at);
    }
    if (status >= 200 && status < 300) {
      slice.done++;
      slice.slowestMs = Math.max(slice.slowestMs, ms);
      this.done[phase]!.record(ms * 1_000);
    } else if (status === 429 || status === 503) {
      slice.refused++;
      this.refused[phase]!.record(ms * 1_000);
    } else slice.failed[status] = (slice.failed[status] ?? 0) + 1;
  }
}

const load = new OpenLoad(JSON.parse(process.argv[2]!));
await load.connect();
await load.run();
const outcome: OpenOutcome = {
  slices: load.slices,
  done: load.done.map((histogram) => histogram.toJSON()),
  refused: load.refused.map((histogram) => histogram.toJSON()),
  cpuSeconds: load.cpuSeconds,
};
console.log(JSON.stringify(outcome));
process.exit(0);
