/** Outages of one group amid the other faults. Calls that conflict with no parked command must succeed meanwhile. */
import type { CarillonError } from "../../core/errors.ts";
import { reasonOf } from "../../core/reasons.ts";
import type { Txn } from "../../services/api.ts";
import type { Services } from "../../services/services.ts";
import { demand } from "../sim/oracle/violation.ts";
import type { Prng } from "../sim/prng.ts";
import { pauseMsMax, type Stage } from "./independence.ts";

/** Allows for lagging replicas and lost notes. */
const usualMs = 2_000;
/** An entry node refuses commands for a group that has returned until a probe gets through, and probes may be lost. */
const returnMs = 1_000;

export class Outages {
  readonly #stage: Stage;
  readonly #prng: Prng;
  readonly #groups: readonly number[];
  /** A command may still be reported as blocked shortly after the group is back. */
  readonly #wereLost = new Set<string>();
  readonly #returnedAt = new Map<string, number>();

  constructor(stage: Stage, prng: Prng, groups: readonly number[]) {
    [this.#stage, this.#prng, this.#groups] = [stage, prng, groups];
  }

  async lose(lost: number): Promise<void> {
    const [prng, { loop, regions, layout, configuration, counts }] = [this.#prng, this.#stage];
    const log = regions.logs.get(lost)!;
    log.downSince = loop.queue.now;
    this.#wereLost.add(`g${lost}`);
    counts.outages++;
    // The others fence before they notice that the arbiter is gone, and renounce it once the group is back.
    const losesArbiter = prng.chance(0.15);
    if (losesArbiter) configuration.loseQuorum(prng.pick([2_000, 5_000]));
    else if (prng.chance(0.3)) configuration.elect();
    // A cut may separate the other groups too.
    if (!regions.cuts.isEmpty || losesArbiter) {
      await loop.sleep(prng.pick([100, 1_000, 1_400, 2_200]));
      return this.#bringBack(lost);
    }
    // A delegated transaction that loses several notes would take too long for another reason.
    const { noteLoss } = regions;
    if (layout.isApart) regions.noteLoss = 0;
    await loop.sleep(prng.pick([100, 1_000]));
    await this.#probeWithout(lost);
    regions.noteLoss = noteLoss;
    this.#bringBack(lost);
  }

  #bringBack(group: number): void {
    this.#stage.regions.logs.get(group)!.comeBack();
    this.#returnedAt.set(`g${group}`, this.#stage.loop.queue.now);
  }

  /** Without an arbiter, a read of a shared key may fail, but must do so promptly. */
  async #probeWithout(lost: number): Promise<void> {
    const { loop: { queue }, layout, configuration, counts } = this.#stage;
    const healthy = this.#groups.filter((group) => group !== lost);
    // The probe of the last outage may still be parked in a group that has only just returned.
    const own = healthy.map((group) => `${group}/probe-${counts.outages}`);
    const probe = async (
      what: string,
      group: number | null,
      call: (services: Services, options: { readonly timeoutMs: number }) => Promise<unknown>,
    ): Promise<void> => {
      const node = group === null ? this.#groups.length + 1 : layout.witnessOf(group);
      const [began, isShared] = [queue.now, what === "a shared key"];
      const timeoutMs = usualMs + (isShared && configuration.arbitrates ? pauseMsMax : 0);
      const error = await this.#stage.at(node, (services) => call(services, { timeoutMs }))
        .then(() => null, (error: CarillonError) => error);
      const isExcused = (name: string): boolean =>
        group === null
          ? reasonOf(error!)?.kind !== "blocked" && name !== `g${lost}` &&
            began - (this.#returnedAt.get(name) ?? -Infinity) < returnMs
          : isShared && !configuration.arbitratesAll && this.#wereLost.has(name);
      const isBlocked = error?.code === "no-quorum" && error.outcome === "none" &&
        (error.facts["groups"] as string[]).every(isExcused);
      demand(
        (error === null || isBlocked) && queue.now - began < timeoutMs,
        "independence",
        () => `without g${lost}, ${what} takes ${queue.now - began} ms: ${error?.message}`,
      );
      counts[isBlocked ? "blocked" : "probes"]++;
    };
    await Promise.all([
      probe(
        "a transaction",
        null,
        (services, options) =>
          own.reduce<Txn>((txn, key) => txn.sum(key), services.txn() as Txn).commit(options),
      ),
      ...healthy.flatMap((group) => [
        probe("a put", group, ({ kv }, options) => kv.put(`${group}/probe2`, "x", options)),
        probe("a get", group, ({ kv }, options) => kv.get(`${group}/probe2`, options)),
        probe("an append", group, (services, options) => services.log(`probe${group}`).append("x", options)),
        ...this.#prng.chance(0.3)
          ? [probe("a shared key", group, ({ kv }, options) => kv.get(`${group}/r0`, options))]
          : [],
      ]),
    ]);
  }
}
