/**
 * Clients that write increasing numbers to one key in each group, while others scan these keys. Scans must be
 * linearizable, whichever nodes the writers use, and the writes through one node must get increasing positions.
 */
import type { Millis } from "../../../core/ids.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client, Times } from "../client.ts";
import { original } from "../report/calls.ts";
import { groupOfKey, type Kit, type Users } from "./kit.ts";

interface Write {
  readonly key: string;
  readonly calledAt: Millis;
  /** Infinity without a response. */
  answeredAt: Millis;
  version?: string;
}

/** For each key, the write that a scan shows, and its version. */
type Shown = ReadonlyMap<string, { readonly write: Write; readonly version: string }>;

const prefixes = ["l", "n", "u"];

export class Sequences implements Users {
  readonly #kit: Kit;
  /** By the number that is written. */
  readonly #writes: Write[] = [];
  readonly #scans: (Times & { readonly shown: Shown })[] = [];
  /** The latest position that each process has acknowledged. */
  readonly #latest = new Map<object, string>();

  constructor(kit: Kit) {
    this.#kit = kit;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => [
      this.#write(this.#kit.client(`sequence writer ${index + 1}`), index),
      this.#scan(this.#kit.client(`sequence reader ${index + 1}`)),
    ]).flat();
  }

  checkSoFar(): void {
    this.check();
  }

  async finish(): Promise<void> {}

  /** A scan takes effect after it and all writes that it shows have begun, and before any that it misses has ended. */
  check(): void {
    for (const { shown, calledAt, node } of this.#scans) {
      const begun = Array.from(shown.values(), ({ write }) => write.calledAt);
      const earliest = Math.max(calledAt, ...begun);
      for (const { key, version, answeredAt } of this.#writes) {
        demand(
          answeredAt >= earliest || version! <= (shown.get(key)?.version ?? ""),
          "linearizable-scan",
          () =>
            `the scan at n${node} from ${calledAt} ms misses ${key} at ${version}, acknowledged at ${answeredAt} ms, ` +
            `although it or a write that it shows began at ${earliest} ms`,
        );
      }
    }
  }

  /** Most writers go to a replica of each key, so that no message between nodes orders their writes. */
  async #write(client: Client, index: number): Promise<void> {
    const { world } = this.#kit;
    const options = { timeoutMs: client.timeoutMs };
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      const [key, other] = client.prng.sample(prefixes, 2).map((prefix) => `${prefix}-sequence-${index}`);
      const { learners } = world.plan.topology.groups.find(({ id }) => id === groupOfKey(world, key!))!;
      for (let tries = index === 0 ? 0 : 8; tries > 0 && !learners.includes(client.node); tries--) {
        client.moveOn();
      }
      const write: Write = { key: key!, calledAt: client.now, answeredAt: Infinity };
      const value = String(this.#writes.push(write) - 1);
      const isMultiGroup = index === 0 && client.prng.chance(0.2);
      const reply = await client.askEmbedded(async (services) => {
        // Not `client.node`: a paused node runs this after the client has moved on.
        const process = original(services).components.services;
        const before = this.#latest.get(process) ?? "";
        const result = isMultiGroup
          ? await services.txn().put(key!, value).delete(`${other}-absent`).commit(options)
          : await services.kv.put(key!, value, options);
        const version = "version" in result ? result.version : result.position;
        demand(
          version > before,
          "same-node-order",
          () => `${client.name} writes ${key} at ${version}, through a node that had acknowledged ${before}`,
        );
        if (version > (this.#latest.get(process) ?? "")) this.#latest.set(process, version);
        return version;
      });
      if (reply.ok) Object.assign(write, { answeredAt: reply.answeredAt, version: reply.value });
    }
  }

  async #scan(client: Client): Promise<void> {
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs);
      client.moveOn();
      const options = { start: "l", end: "v", limit: 1_000, reverse: client.prng.chance(0.3) };
      const reply = await client.askEmbedded(({ components: { services } }) => {
        return services.kv.scan({ ...options, timeoutMs: client.timeoutMs });
      });
      if (!reply.ok) {
        demand(reply.error?.outcome !== "unknown", "outcomes", () => `a scan fails with "${reply.error}"`);
      } else if (reply.value.cursor === null) {
        const entries = reply.value.entries.filter(({ key }) => key.includes("-sequence-"));
        const shown: Shown = new Map(
          entries.map((
            entry,
          ) => [entry.key, { write: this.#writes[Number(entry.text())]!, version: entry.version }]),
        );
        this.#scans.push({ ...reply, shown });
      }
    }
  }
}
