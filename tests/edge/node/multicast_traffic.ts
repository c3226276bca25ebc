/** Steady messages, puts and appends through HTTP clients in the demo's three regions, and what listeners receive. */
import { expect } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import type { Millis } from "../../../core/ids.ts";
import type { Carillon } from "../../../services/api.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { until } from "../../harness/until.ts";

export interface Call {
  readonly id: number;
  /** Such as `fra: send fra,iad` or `fra: put`. */
  readonly name: string;
  readonly groups: readonly string[];
  readonly at: Millis;
  endedAt?: Millis;
  /** `ok`, or the error's code and outcome. */
  result?: string;
  position?: string;
}

export interface Listener {
  readonly groups: readonly string[];
  readonly received: { readonly call: Call; readonly position: string; readonly at: Millis }[];
  readonly stalls: { readonly group: string; readonly at: Millis }[];
}

export class Traffic {
  readonly calls: Call[] = [];
  /** By names such as `fra: fra,global`. */
  readonly listeners = new Map<string, Listener>();
  readonly #cluster: Cluster;
  readonly #stop = new AbortController();
  readonly #streams: Promise<void>[] = [];
  readonly #sending: Promise<unknown>[] = [];
  #isSending = true;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Resolves when the stream is established. */
  async listen(region: string, groups: readonly string[]): Promise<void> {
    const [client, { signal }] = [await this.#clientIn(region), this.#stop];
    const listener: Listener = { groups, received: [], stalls: [] };
    const follow = async (): Promise<void> => {
      for await (const event of client.deliveries(groups, { signal })) {
        const at = performance.now();
        if (event.kind === "caught-up") this.listeners.set(`${region}: ${groups}`, listener);
        else if (event.kind === "stalled") listener.stalls.push({ group: event.group, at });
        else {listener.received.push({
            call: this.calls[Number(event.text())]!,
            position: event.position,
            at,
          });}
      }
    };
    this.#streams.push(
      follow().catch((error: unknown) => signal.aborted ? undefined : Promise.reject(error)),
    );
    await until("the listener has caught up", () => this.listeners.has(`${region}: ${groups}`));
  }

  async send(region: string, groups: readonly string[], everyMs: Millis): Promise<void> {
    const client = await this.#clientIn(region);
    this.#repeat({ name: `${region}: send ${groups}`, groups }, everyMs, async (call) => {
      call.position = (await client.multicast(groups, String(call.id))).position;
    });
  }

  async write(region: string, everyMs: Millis): Promise<void> {
    const client = await this.#clientIn(region);
    const log = client.log(`${region}/orders`);
    await log.create();
    this.#repeat({ name: `${region}: put`, groups: [] }, everyMs, () => client.kv.put(`${region}/a`, "1"));
    this.#repeat({ name: `${region}: append`, groups: [] }, everyMs, () => log.append("1"));
  }

  /** Stops, and checks that listeners have exactly their groups' messages, each once, in one order. */
  async finish(): Promise<void> {
    this.#isSending = false;
    await Promise.all(this.#sending);
    await this.#cluster.sleep(1_000);
    this.#stop.abort();
    await Promise.all(this.#streams);
    const received = [...this.listeners.values()].flatMap(({ received }) => received);
    // A message with an unknown outcome must reach all its listeners or none.
    for (const { call, position } of received) {
      if (call.result!.endsWith("unknown")) call.position ??= position;
    }
    const ordered = this.calls.filter(({ position }) => position !== undefined)
      .sort((a, b) => a.position! < b.position! ? -1 : 1);
    for (const [name, { groups, received }] of this.listeners) {
      const expected = ordered.filter((call) => call.groups.some((group) => groups.includes(group)));
      expect(received.map(({ call, position }) => `${call.id} at ${position}`), name)
        .toEqual(expected.map(({ id, position }) => `${id} at ${position}`));
    }
  }

  /** The second node coordinates no group. */
  #clientIn(region: string): Promise<Carillon> {
    return this.#cluster.client(`${region}-2`);
  }

  /** Does not wait for responses, so a call that hangs leaves the rate as it is. */
  #repeat(what: Pick<Call, "name" | "groups">, everyMs: Millis, act: (call: Call) => Promise<unknown>): void {
    const once = async (): Promise<void> => {
      const call: Call = { ...what, id: this.calls.length, at: performance.now() };
      this.calls.push(call);
      call.result = await act(call).then(
        () => "ok",
        ({ code, outcome }: CarillonError) => `${code} ${outcome}`,
      );
      call.endedAt = performance.now();
    };
    void (async () => {
      for (; this.#isSending; await this.#cluster.sleep(everyMs)) this.#sending.push(once());
    })();
  }
}
