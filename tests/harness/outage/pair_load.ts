/**
 * Transfers, appends to two logs and messages between two regions, sent from both. Every second command has an idempotency key
 * and is repeated until it succeeds; the others are sent once. In the end each is in both groups once, or in neither.
 */
import { type Carillon, CarillonError } from "../../../mod.ts";
import type { Regions } from "../regions.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { elapse, until } from "../until.ts";

export const kinds = ["transfer", "append", "message"] as const;
export type Kind = typeof kinds[number];
type Fate = "applied" | "none" | "unknown";

/** What a listener in one region has received of its own group. */
interface Heard {
  readonly messages: { readonly id: string; readonly position: string }[];
  /** Ranges of positions that were trimmed before it could read them. */
  readonly gaps: (readonly [string, string])[];
}

export class PairLoad {
  readonly pair: readonly [string, string];
  readonly acknowledged: Record<Kind, number> = { transfer: 0, append: 0, message: 0 };
  /** Commands whose response reported an unknown outcome. */
  doubted = 0;
  /** The pause between two commands of one sender. */
  pauseMs = 0;
  /** Called after each attempt, with its error if it failed. */
  onAttempt: (kind: Kind, region: string, ms: number, error?: CarillonError) => void = () => {};
  readonly #name: string;
  readonly #clients: readonly Carillon[];
  readonly #fates: Record<Kind, Map<string, Fate>> = {
    transfer: new Map(),
    append: new Map(),
    message: new Map(),
  };
  readonly #heard: readonly Heard[] = [{ messages: [], gaps: [] }, { messages: [], gaps: [] }];
  /** Of the acknowledged messages. */
  readonly #positions: { id: string; position: string }[] = [];
  readonly #listening = new AbortController();
  readonly #senders: Promise<void>[] = [];
  #failure: unknown = null;
  #isOver = false;
  #count = 0;

  private constructor(pair: readonly [string, string], clients: readonly Carillon[]) {
    this.pair = pair;
    this.#name = pair.join("-");
    this.#clients = clients;
  }

  static async start(regions: Regions, pair: readonly [string, string]): Promise<PairLoad> {
    const clients = await Promise.all(pair.map((region) => regions.client(regions.nodesOf(region))));
    const load = new PairLoad(pair, clients);
    const note = (error: unknown): void => void (load.#failure ??= error);
    await Promise.all(pair.map(async (group, side) => {
      await clients[side]!.log(load.logIn(group)).create({ group });
      await new Promise<void>((begun, failed) => load.#listen(side, begun).catch(note).then(failed));
    }));
    for (const kind of kinds) {
      for (const side of [0, 1]) load.#senders.push(load.#send(kind, side).catch(note));
    }
    return load;
  }

  /** The key that all transfers of this pair write in the region. */
  accountIn(region: string): string {
    return `${region}/account/${this.#name}`;
  }

  logIn(region: string): string {
    return `${this.#name}.${region}`;
  }

  /** Waits until so many further commands of each kind have been acknowledged. */
  async progress(count: number): Promise<void> {
    const before = { ...this.acknowledged };
    for (const kind of kinds) {
      await until(`${count} more of ${kind} ${this.#name} are acknowledged`, () => {
        if (this.#failure !== null) throw this.#failure;
        return this.acknowledged[kind] >= before[kind] + count;
      }, 60_000);
    }
  }

  /** Waits for the commands that are being repeated. */
  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#senders);
    if (this.#failure !== null) throw this.#failure;
  }

  /** Ends the senders and listeners without waiting. */
  abandon(): void {
    this.#isOver = true;
    this.#listening.abort();
  }

  /** Checks the keys and logs at one node. */
  async verify(client: Carillon): Promise<void> {
    const transfers = await Promise.all(this.pair.map(async (region, side) => {
      const prefix = this.#receiptIn(region, "");
      const ids = (await Array.fromAsync(client.kv.list({ prefix }))).map(({ key }) =>
        key.slice(prefix.length)
      );
      const balance = (await client.kv.get(this.accountIn(region)))?.json<number>() ?? 0;
      demand(
        balance === (side === 0 ? -ids.length : ids.length),
        "once",
        () => `${this.accountIn(region)} is ${balance} after ${ids.length} transfers`,
      );
      return ids;
    }));
    this.#compare("transfer", transfers);
    this.#compare(
      "append",
      await Promise.all(this.pair.map((region) => recordsOf(client, this.logIn(region)))),
    );
  }

  /** Checks the messages. Returns how many of them could not be compared, because one group had trimmed them. */
  async verifyMessages(): Promise<number> {
    const last = `${this.#name} last`;
    await this.#clients[0]!.multicast(this.pair, last, { idempotencyKey: last });
    await until(`both listeners of ${this.#name} have the last message`, () => {
      if (this.#failure !== null) throw this.#failure;
      return this.#heard.every(({ messages }) => messages.at(-1)?.id === last);
    });
    this.#listening.abort();
    const gaps = this.#heard.flatMap(({ gaps }) => gaps);
    const isInGap = (position: string): boolean =>
      gaps.some(([from, to]) => from < position && position <= to);
    // Both listeners may have reconnected after a trim.
    const all = [...this.#heard.flatMap(({ messages }) => messages), ...this.#positions];
    const skipped = new Set(all.filter(({ position }) => isInGap(position)).map(({ id }) => id));
    for (const id of skipped) this.#fates.message.delete(id);
    this.#compare(
      "message",
      this.#heard.map(({ messages }) =>
        messages.slice(0, -1).map(({ id }) => id).filter((id) => !skipped.has(id))
      ),
    );
    return skipped.size;
  }

  /** `found`: for each of the two groups, the commands that it has, in its order. */
  #compare(kind: Kind, found: readonly (readonly string[])[]): void {
    const [a, b] = found as [string[], string[]];
    const at = Array.from({ length: Math.max(a.length, b.length) }).findIndex((_, index) =>
      a[index] !== b[index]
    );
    demand(
      at < 0,
      "atomic",
      () => `${kind} ${at}: ${this.pair[0]} has ${a[at]}, ${this.pair[1]} has ${b[at]}`,
    );
    const ids = new Set(a);
    demand(
      ids.size === a.length,
      "once",
      () => `${kind} ${a.find((id, index) => a.indexOf(id) < index)} is there twice`,
    );
    for (const [id, fate] of this.#fates[kind]) {
      demand(
        fate === "unknown" || ids.has(id) === (fate === "applied"),
        "outcome",
        () => `${kind} ${id} had the outcome ${fate}, and is ${ids.has(id) ? "there" : "missing"}`,
      );
    }
  }

  async #send(kind: Kind, side: number): Promise<void> {
    for (let turn = side; !this.#isOver; turn++) {
      const id = `${this.#name} ${++this.#count}`;
      const isRepeated = turn % 2 === 0;
      let isDoubted = false;
      let fate: Fate;
      do {
        fate = await this.#attempt(kind, side, id, isRepeated ? { idempotencyKey: id } : {});
        isDoubted ||= fate === "unknown";
        await elapse(fate === "applied" ? this.pauseMs : 500, "load pacing and back-off");
      } while (isRepeated && fate !== "applied" && !this.#listening.signal.aborted);
      this.#fates[kind].set(id, fate);
      if (fate === "applied") this.acknowledged[kind]++;
      if (isDoubted) this.doubted++;
    }
  }

  async #attempt(kind: Kind, side: number, id: string, options: { idempotencyKey?: string }): Promise<Fate> {
    const [client, [a, b], began] = [this.#clients[side]!, this.pair, performance.now()];
    try {
      if (kind === "message") {
        this.#positions.push({ id, position: (await client.multicast(this.pair, id, options)).position });
      } else if (kind === "append") await client.append([this.logIn(a), this.logIn(b)], [id], options);
      else {
        const { ok } = await client.txn().sum(this.accountIn(a), -1).sum(this.accountIn(b), 1)
          .put(this.#receiptIn(a, id), "").put(this.#receiptIn(b, id), "").commit(options);
        demand(ok, "outcome", () => `transfer ${id} has no checks, and failed one`);
      }
      this.onAttempt(kind, this.pair[side]!, performance.now() - began);
      return "applied";
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      const lacksResults = error.code === "no-quorum" && error.outcome === "applied";
      if (!error.retryable && error.code !== "closed" && !lacksResults) throw error;
      this.onAttempt(kind, this.pair[side]!, performance.now() - began, error);
      return error.outcome;
    }
  }

  #receiptIn(region: string, id: string): string {
    return `${region}/receipt/${this.#name}/${id}`;
  }

  async #listen(side: number, onBegun: () => void): Promise<void> {
    const { signal } = this.#listening;
    const { messages, gaps } = this.#heard[side]!;
    let after: string | undefined;
    let gapFrom: string | null = null;
    const onBegin = (position: string): void => {
      if (gapFrom !== null) gaps.push([gapFrom, position]);
      gapFrom = null;
      after ??= position;
      onBegun();
    };
    while (!signal.aborted) {
      try {
        const options = { signal, onBegin, ...after !== undefined && { after } };
        for await (const event of this.#clients[side]!.deliveries([this.pair[side]!], options)) {
          if (event.kind === "stalled") continue;
          after = event.position;
          if (event.kind === "message" && event.text().startsWith(`${this.#name} `)) {
            messages.push({ id: event.text(), position: event.position });
          }
        }
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        if (error.code === "compacted" || error.code === "trimmed") {
          [gapFrom, after] = [gapFrom ?? after!, undefined];
        }
        await elapse(200, "back-off");
      }
    }
  }
}

async function recordsOf(client: Carillon, log: string): Promise<string[]> {
  const texts: string[] = [];
  for (;;) {
    const { records, next, tail } = await client.log(log).read({ from: texts.length, limit: 1_000 });
    texts.push(...records.map((record) => record.text()));
    if (next === tail) return texts;
  }
}
