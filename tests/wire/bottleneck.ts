/** One path that links and TCP flows share. Each has its own way back, which only delays. */
import type { Millis } from "../../core/ids.ts";
import { cheapCryptography } from "../world/sealing.ts";
import { Flows } from "./flow.ts";
import { Net } from "./net.ts";
import { type Pair, pair } from "./pair.ts";
import { clear, type Conditions, Path } from "./path.ts";
import { TcpFlow } from "./reference.ts";

export interface Sender {
  /** Bytes that have arrived. */
  readonly received: number;
}

export interface Usage {
  /** What each sender got, as a share of the bottleneck's rate. */
  readonly shares: readonly number[];
  /** The share of the datagrams that the bottleneck dropped. */
  readonly dropped: number;
  /** The mean time in its queue. */
  readonly queueMs: Millis;
}

const sampleMs = 10;

export class Bottleneck {
  readonly net: Net;
  readonly path: Path;
  #links = 0;

  constructor(seed: number, conditions: Partial<Conditions>) {
    this.net = new Net(seed);
    this.path = new Path(this.net.queue, this.net.prng.split("bottleneck"), { ...clear, ...conditions });
  }

  change(conditions: Partial<Conditions>): void {
    this.path.conditions = { ...this.path.conditions, ...conditions };
  }

  /** A new connection, which sends nothing yet. */
  link(): Pair {
    const { delayMs } = this.path.conditions;
    const names = [`a${++this.#links}`, `b${this.#links}`] as const;
    // Only sizes and times matter here, and real encryption would take a third of the CPU time.
    const two = pair(this.net, {}, { delayMs, bytesPerMs: Infinity }, {
      names,
      cryptography: cheapCryptography,
    });
    this.net.route(two.a.host, two.b.host, this.path);
    return { ...two, there: this.path };
  }

  /** A link that always has something to send. */
  bulk({ a, b }: Pair = this.link()): Sender {
    return new Flows(this.net, a, b).start(3, Infinity);
  }

  /** A link whose callers each write `bytes` again as soon as the response to their last write has arrived. */
  callers(count: number, bytes: number, { a, b }: Pair = this.link()): Sender {
    const sender = { received: 0 };
    const call = (calls: number): void => void a.connection.write(2, new Uint8Array(calls * bytes));
    let responses = 0;
    b.onStream = (_, { byteLength }) => {
      sender.received += byteLength;
      const due = Math.floor(sender.received / bytes) - responses;
      responses += due;
      b.connection.write(2, new Uint8Array(due));
    };
    a.onStream = (_, { byteLength }) => call(byteLength);
    call(count);
    this.net.turn(a.host);
    return sender;
  }

  tcp(kind: "cubic" | "reno"): Sender {
    const flow = new TcpFlow(this.net.queue, this.path, kind);
    flow.fill();
    return flow;
  }

  run(forMs: Millis, senders: readonly Sender[] = []): Usage {
    const { net, path } = this;
    const before = { ...path.counts, received: senders.map(({ received }) => received) };
    let queuedMs = 0;
    for (let ms = 0; ms < forMs; ms += sampleMs) {
      net.run(net.now + sampleMs);
      queuedMs += path.queueMs;
    }
    const capacityBytes = forMs * (path.conditions.policer ?? path.conditions).bytesPerMs;
    return {
      shares: senders.map(({ received }, at) => (received - before.received[at]!) / capacityBytes),
      dropped: (path.counts.overflowed - before.overflowed) / (path.counts.sent - before.sent),
      queueMs: queuedMs * sampleMs / forMs,
    };
  }
}
