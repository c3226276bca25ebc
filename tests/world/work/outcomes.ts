/**
 * Clients that make every kind of write on their own keys and logs, often with a short timeout or an abort signal. In
 * the end each reported outcome is verified: `none` must have had no effect, and a success or `applied` must have.
 */
import { parsePosition } from "../../../core/position.ts";
import type { CallOptions } from "../../../services/api.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Versions } from "../check/versions.ts";
import type { Client } from "../client.ts";
import type { Api } from "../fronts.ts";
import type { Kit, Users } from "./kit.ts";
import { unixMs } from "../../../services/call/time.ts";

/** Names that only one write uses. The keys are in different groups, if there are two. */
interface Names {
  readonly a: string;
  readonly z: string;
  readonly log: string;
  readonly other: string;
  readonly otherGroup: string;
}

type Act<T> = (api: Api, names: Names, options: CallOptions) => Promise<T>;

interface Write {
  /** Creates what the write modifies. */
  readonly prepare?: Act<unknown>;
  readonly write: Act<unknown>;
  /** For each of its effects, whether it is visible. */
  readonly effects: Act<readonly boolean[]>;
  /** False if the write may be applied partially after an unknown outcome. */
  readonly isAtomic?: false;
}

const hourMs = 3_600_000;
/** Each is looked up at every node in the end. */
const writesMax = 40;

const has = async ({ kv }: Api, key: string, options: CallOptions) => await kv.get(key, options) !== null;
const putBoth: Act<unknown> = async ({ kv }, { a, z }, options) => {
  await kv.put(a, "1", options);
  await kv.put(z, "1", options);
};
const exists = async (api: Api, name: string, options: CallOptions) =>
  (await api.logs(options)).some((log) => log.name === name);
const createLog: Act<unknown> = (api, { log }, options) => api.log(log).create({ group: "g1", ...options });
const fillLog: Act<unknown> = async (api, names, options) => {
  await createLog(api, names, options);
  await api.log(names.log).append("job", options);
};
const infoOf = (api: Api, log: string, options: CallOptions) => api.log(log).info(options);

const writes: Readonly<Record<string, Write>> = {
  "put": {
    write: ({ kv }, { a }, options) => kv.put(a, "1", options),
    effects: async (api, { a }, options) => [await has(api, a, options)],
  },
  "put with a TTL": {
    write: ({ kv }, { z }, options) => kv.put(z, "1", { ttlMs: 100 * hourMs, ...options }),
    effects: async (api, { z }, options) => [await has(api, z, options)],
  },
  "delete": {
    prepare: putBoth,
    write: ({ kv }, { z }, options) => kv.delete(z, options),
    effects: async (api, { z }, options) => [!await has(api, z, options)],
  },
  "add": {
    write: ({ kv }, { a }, options) => kv.add(`${a}/`, "1", options),
    effects: async (
      { kv },
      { a },
      options,
    ) => [(await kv.scan({ prefix: `${a}/`, ...options })).entries.length > 0],
  },
  "renew": {
    prepare: ({ kv }, { a }, options) => kv.put(a, "1", { ttlMs: 100 * hourMs, ...options }),
    write: async ({ kv }, { a }, options) =>
      await kv.renew(a, (await kv.get(a, options))!.version, 200 * hourMs, options),
    effects: async ({ kv }, { a }, options) => {
      const { expiresAtMs, version } = (await kv.get(a, options))!;
      return [expiresAtMs! - unixMs(parsePosition(version)!.major) > 150 * hourMs];
    },
  },
  "delete a range": {
    prepare: putBoth,
    write: ({ kv }, { a }, options) => kv.deleteRange({ prefix: a }, { ...options, insist: true }),
    effects: async (api, { a }, options) => [!await has(api, a, options)],
  },
  "transaction": {
    prepare: createLog,
    write: (api, { a, z, log }, options) =>
      api.txn().put(a, "1").sum(z).get(a).append(log, "1").commit(options),
    effects: async (api, { a, z, log }, options) => [
      await has(api, a, options),
      await has(api, z, options),
      (await infoOf(api, log, options)).next > 0,
    ],
  },
  "create a log with a retention": {
    isAtomic: false,
    write: (api, { log }, options) => api.log(log).create({ retention: { records: 9 }, ...options }),
    effects: async (api, { log }, options) => {
      const isThere = await exists(api, log, options);
      return [isThere, isThere && (await infoOf(api, log, options)).retention !== undefined];
    },
  },
  "create a log at an offset": {
    isAtomic: false,
    write: (api, { log }, options) => api.log(log).create({ first: 7, ...options }),
    effects: async (api, { log }, options) => {
      const isThere = await exists(api, log, options);
      return [isThere, isThere && (await infoOf(api, log, options)).first === 7];
    },
  },
  "append to two logs": {
    prepare: async (api, names, options) => {
      await createLog(api, names, options);
      await api.log(names.other).create({ group: names.otherGroup, ...options });
    },
    write: (api, { log, other }, options) => api.append([log, other], ["1"], options),
    effects: async (api, { log, other }, options) => [
      (await infoOf(api, log, options)).next > 0,
      (await infoOf(api, other, options)).next > 0,
    ],
  },
  "trim": {
    prepare: fillLog,
    write: (api, { log }, options) => api.log(log).trim(1, options),
    effects: async (api, { log }, options) => [(await infoOf(api, log, options)).first === 1],
  },
  "set a retention": {
    prepare: createLog,
    write: (api, { log }, options) => api.log(log).retain({ records: 9 }, options),
    effects: async (
      api,
      { log },
      options,
    ) => [(await infoOf(api, log, options)).retention !== undefined],
  },
  "delete a log": {
    prepare: fillLog,
    write: (api, { log }, options) => api.log(log).delete(options),
    effects: async (api, { log }, options) => [!await exists(api, log, options)],
  },
  "take a job": {
    prepare: fillLog,
    write: (api, { log }, options) => api.log(log).consumer("c").take({ leaseMs: hourMs, ...options }),
    effects: async (api, { log }, options) => [(await api.log(log).consumers(options)).length > 0],
  },
};

interface Made {
  readonly kind: string;
  readonly names: Names;
  readonly outcome: "none" | "unknown" | "applied";
  readonly told: string;
}

export class Outcomes implements Users {
  readonly counts = { toldNone: 0 };
  readonly #kit: Kit;
  readonly #versions: Versions;
  readonly #made: Made[] = [];
  #begun = 0;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#versions = kit.versions;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`doubter ${index + 1}`)));
  }

  async finish(client: Client): Promise<void> {
    await Promise.all(this.#made.map(async ({ kind, names, outcome, told }) => {
      const { effects, isAtomic = true } = writes[kind]!;
      for (let hasBegun = false;;) {
        const reply = await client.ask((api) => effects(api, names, { timeoutMs: client.timeoutMs }));
        if (!reply.ok) {
          await client.pause(20);
          continue;
        }
        const shown = reply.value;
        // A write that is still in flight may be applied between two of these reads. All later ones must show it.
        const first = shown.indexOf(true);
        if (outcome === "unknown" && isAtomic && !hasBegun && first > 0 && !shown.includes(false, first)) {
          hasBegun = true;
          continue;
        }
        const isRight = outcome === "unknown" && !hasBegun
          ? !isAtomic || new Set(shown).size === 1
          : shown.every((shows) => shows === (outcome !== "none"));
        return demand(
          isRight,
          "reported-outcome",
          () => `${kind} of ${names.log} was told ${told}, and n${reply.node} shows its effects as ${shown}`,
        );
      }
    }));
  }

  check(): void {}

  async #use(client: Client): Promise<void> {
    const { safetyMs, work: { clients } } = this.#kit.world.plan;
    while (!client.closing && this.#made.length < writesMax) {
      await client.pause(safetyMs * clients.outcomes! / writesMax / 2);
      await this.#write(client, client.prng.pick(Object.keys(writes)));
    }
  }

  async #write(client: Client, kind: string): Promise<void> {
    const { prng } = client;
    const name = `outcome-${++this.#begun}.`;
    const otherGroup = this.#kit.world.plan.topology.groups.at(-1)!.name;
    const names: Names = { a: `a-${name}`, z: `z-${name}`, log: name, other: `${name}other`, otherGroup };
    const { prepare, write } = writes[kind]!;
    for (const key of [names.a, names.z]) this.#versions.unknownDeletion(key, client.now);
    const longTimeout = { timeoutMs: client.timeoutMs };
    if (prepare && !(await client.ask((api) => prepare(api, names, longTimeout))).ok) return;
    // From a fraction of a round trip to several, so that a call ends between any two of its steps.
    const shortMs = 0.5 * 2 ** prng.range(0, 8);
    const how = prng.pick(["patient", "hasty", "cancelled", "cancelled"]);
    const reply = await client.ask((api) => {
      if (how !== "cancelled") {
        return write(api, names, how === "hasty" ? { timeoutMs: shortMs } : longTimeout);
      }
      const cancelling = new AbortController();
      // A paused node may begin the call after its client has moved to one that is down.
      (client.source()?.incarnation ?? this.#kit.world.loop.queue).after(shortMs, () => cancelling.abort());
      return write(api, names, { ...longTimeout, signal: cancelling.signal });
    }, how === "cancelled" ? ["cancelled"] : []);
    const outcome = reply.ok ? "applied" : reply.error?.outcome ?? reply.outcome;
    if (outcome === "none") this.counts.toldNone++;
    const told = reply.ok ? "that it succeeded" : `${outcome} (${reply.error?.message ?? reply.code})`;
    this.#made.push({ kind, names, outcome, told });
  }
}
