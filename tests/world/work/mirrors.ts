/**
 * Clients that keep a copy of some keys with a watch, and begin again only when they are told `compacted`. Whatever was
 * lost or restored meanwhile, each copy must in the end equal a scan.
 */
import type { Millis } from "../../../core/ids.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { Client } from "../client.ts";
import { follow, type Kit, type Users } from "./kit.ts";
import { regions } from "./survivals.ts";

const catchUpMs: Millis = 8_000;

interface Mirror {
  readonly client: Client;
  readonly prefix: string;
  /** It is disconnected from the loss until the end of the run. */
  readonly sleeps: boolean;
  readonly versions: Map<string, string>;
  /** Null until it has caught up. */
  after: string | null;
}

export class Mirrors implements Users {
  readonly #kit: Kit;
  readonly #mirrors: Mirror[] = [];

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  /** They watch until the final checks have ended, so nothing waits for their loops. */
  begin(): Promise<void>[] {
    const { plan, loop } = this.#kit.world;
    const lost = regions.find(({ name }) => name === plan.wipe!.region)!.prefix;
    for (const sleeps of [false, true]) {
      const client = this.#kit.client(`mirror ${this.#mirrors.length + 1}`);
      const prefix = client.prng.pick([lost, lost, "", plan.wipe!.prelude.move?.prefix ?? lost]);
      const mirror: Mirror = { client, prefix, sleeps, versions: new Map(), after: null };
      this.#mirrors.push(mirror);
      this.#watch(mirror).catch((error) => loop.fail(error));
    }
    return [];
  }

  async finish({ name, prng, node, timeoutMs }: Client): Promise<void> {
    // The timeout applies to each page. With one key on a page, a list has hundreds of them.
    const client = new Client(this.#kit.world, name, prng, 3 * timeoutMs, node);
    for (const { prefix, versions, client: { name } } of this.#mirrors) {
      for (const deadline = client.now + catchUpMs;; await client.pause(300)) {
        const reply = await client.ask(({ kv }) => Array.fromAsync(kv.list({ prefix, timeoutMs })));
        if (!reply.ok) continue;
        const stored = new Map(reply.value.map(({ key, version }) => [key, version]));
        const key = [...stored.keys(), ...versions.keys()].find((key) =>
          stored.get(key) !== versions.get(key)
        );
        if (key === undefined) break;
        demand(
          client.now < deadline,
          "recovery",
          () =>
            `${name}, which watches "${prefix}", has "${key}" at ${
              versions.get(key) ?? "no version"
            }, and a scan at ${stored.get(key) ?? "none"}`,
        );
      }
    }
  }

  check(): void {}

  async #watch(mirror: Mirror): Promise<void> {
    const { world } = this.#kit;
    const { client, prefix, sleeps, versions } = mirror;
    const isAsleep = (): boolean => sleeps && world.wipes!.hasStruck && !client.closing;
    await world.wipes!.prepared;
    for (; !world.work.finished; await client.pause(50)) {
      client.moveOn();
      const source = client.source();
      if (source === null || isAsleep()) continue;
      const { after } = mirror;
      if (after === null) versions.clear();
      const aborter = new AbortController();
      world.loop.queue.after(client.prng.range(500, sleeps ? 1_000 : 5_000), () => aborter.abort());
      const options = { signal: aborter.signal, ...after !== null && { after } };
      const error = await follow(world, source, {
        who: client.name,
        open: ({ kv }) => kv.watch({ prefix }, options),
        options,
        expects: ["compacted"],
      }, (change) => {
        const position = change.kind === "put" ? change.entry.version : change.position;
        if (change.kind === "put") versions.set(change.entry.key, position);
        else if (change.kind === "delete") versions.delete(change.key);
        if (change.kind === "caught-up" || mirror.after !== null && !change.more) mirror.after = position;
        return !isAsleep();
      });
      world.say(() => `${client.name} leaves n${client.node} at ${mirror.after}: ${error?.message}`);
      if (error?.code !== "compacted") continue;
      world.coverage.add("recoveries: watches that begin again");
      mirror.after = null;
    }
  }
}
