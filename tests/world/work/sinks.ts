/**
 * Programs that run the library's `mirror` into a durable sink, and restart it or die at any moment. Every commit must equal the
 * store at its position: by the writes that are known, and by a scan while the history has it. Calls of a sink never overlap. In
 * the end, the expiry times must agree too.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { Mirror, MirrorChange, MirrorSink } from "../../../edge/mirror/api.ts";
import { RunningMirror } from "../../../edge/mirror/mirror.ts";
import type { Entry, Kv, ScanOptions } from "../../../services/api.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client, Source } from "../client.ts";
import { outsideClock } from "../runtime.ts";
import { type Kit, newValue, type Users } from "./kit.ts";

/** Nothing expires in a run, and the nodes' clocks differ by far less than a renewal adds. */
const ttlStepMs = 20 * 86_400_000;
const slots = 4;
/** The plans split keys at "m", so a pair spans two groups. */
const pairOf = (slot: number): string[] => [`a-sink-${slot}`, `z-sink-${slot}`];
const ownKeys = Array.from({ length: slots }, (_, slot) => pairOf(slot)).flat();

type Copy = Map<string, { readonly version: string; readonly expiresAtMs: number | undefined }>;

interface Program {
  readonly client: Client;
  readonly prefix: string;
  /** What survives its death. */
  copy: Copy;
  cursor: string | null;
  mirror: Mirror | null;
}

interface Commit {
  readonly who: string;
  readonly prefix: string;
  readonly position: string;
  readonly versions: ReadonlyMap<string, string>;
}

export class Sinks implements Users {
  readonly counts = {
    sinkCommits: 0,
    sinkLoads: 0,
    sinkRenewals: 0,
    sinkScans: 0,
    sinkRestarts: 0,
    sinkRestartsInCall: 0,
  };
  readonly #kit: Kit;
  readonly #programs: Program[] = [];
  readonly #commits: Commit[] = [];
  /** By key: the positions of its writes, and whether each was a put. */
  readonly #writes = new Map(ownKeys.map((key) => [key, new Map<string, boolean>()]));
  readonly #mayBeDeleted = new Set<string>();
  /** The keys of the deletion that awaits its response. */
  #deleting: readonly string[] = [];
  #renewals = 1;

  constructor(kit: Kit) {
    this.#kit = kit;
    kit.versions.unreportedDeletions(["a-sink-", "z-sink-"]);
  }

  /** The programs run until the final checks have ended, so nothing waits for their loops. */
  begin(count: number): Promise<void>[] {
    for (let index = 1; index <= count; index++) {
      const client = this.#kit.client(`program ${index}`);
      const prefix = index === 1 ? "" : client.prng.pick(["a-", "z-sink-"]);
      const program: Program = { client, prefix, copy: new Map(), cursor: null, mirror: null };
      this.#programs.push(program);
      this.#run(program).catch((error) => this.#kit.world.loop.fail(error));
    }
    return [
      this.#write(this.#kit.client("writer for sinks")),
      this.#audit(this.#kit.client("auditor of sinks")),
    ];
  }

  /** Only its own keys are compared, because other kinds still write theirs. */
  async finish(client: Client): Promise<void> {
    for (const program of this.#programs) {
      const isSynced = async (): Promise<boolean> => {
        let is = false;
        program.mirror?.sync({ timeoutMs: 1_000 }).then(() => is = true, () => {});
        for (let polls = 0; polls < 20 && !is; polls++) await client.pause(50);
        return is;
      };
      const keys = ownKeys.filter((key) => key.startsWith(program.prefix));
      const read = async (): Promise<(Entry | null)[]> => {
        for (;; await client.pause(20)) {
          const reply = await client.ask(({ kv }) => kv.getMany(keys, { timeoutMs: client.timeoutMs }));
          if (reply.ok) return reply.value;
        }
      };
      // A write that has timed out may still be applied, so the copy is compared between two equal reads.
      for (;;) {
        const before = await read();
        if (!await isSynced()) continue;
        const copy = new Map(program.copy);
        const entries = await read();
        if (!entries.every((entry, at) => isSame(entry, before[at]))) continue;
        for (const [at, key] of keys.entries()) {
          demand(
            // The loss of a region is announced, and splits no replicas.
            isSame(entries[at], copy.get(key)) || this.#kit.world.wipes === null && this.#isExcused(),
            "sink",
            () =>
              `${program.client.name} has synced, and has "${key}" as ${
                JSON.stringify(copy.get(key))
              }, where the store has ${entries[at]?.version} until ${entries[at]?.expiresAtMs}`,
          );
        }
        break;
      }
    }
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    if (this.#isExcused()) return;
    for (const { who, prefix, position, versions } of this.#commits) {
      for (const key of ownKeys.filter((key) => key.startsWith(prefix))) {
        const writes = this.#writes.get(key)!;
        const last = [...writes.keys()].filter((at) => at <= position).sort().at(-1);
        const expected = last !== undefined && writes.get(last) ? last : undefined;
        const version = versions.get(key);
        demand(
          version === expected ||
            version === undefined && (this.#mayBeDeleted.has(key) || this.#deleting.includes(key)),
          "sink",
          () => `${who} committed "${key}" at ${version} for ${position}, where the store had ${expected}`,
        );
      }
    }
  }

  #isExcused(): boolean {
    return ownKeys.some((key) => this.#kit.world.losses.strikes(key)) && excused("struck-data");
  }

  async #write(client: Client): Promise<void> {
    const { prng } = client;
    const options = { timeoutMs: client.timeoutMs };
    while (!client.closing) {
      await client.pause(this.#kit.thinkMs / 2);
      const keys = pairOf(prng.between(0, slots - 1));
      if (prng.chance(0.5)) {
        const [key, ttlMs] = [prng.pick(keys), Math.min(++this.#renewals, 1_800) * ttlStepMs];
        const read = await client.ask(({ kv }) => kv.get(key, options));
        const version = read.ok ? read.value?.version : undefined;
        if (version !== undefined) await client.ask(({ kv }) => kv.renew(key, version, ttlMs, options));
        continue;
      }
      const isPut = prng.chance(0.75);
      const value = isPut ? newValue(this.#kit.world, { keys }) : null;
      this.#deleting = isPut ? [] : keys;
      const reply = await client.ask((api) => {
        const txn = api.txn();
        for (const key of keys) {
          if (value === null) txn.delete(key);
          else txn.put(key, value, { ttlMs: ttlStepMs });
        }
        return txn.commit(options);
      });
      this.#deleting = [];
      for (const key of keys) {
        if (reply.ok && reply.value.ok) this.#writes.get(key)!.set(reply.value.position, isPut);
        else if (!reply.ok && !isPut && reply.outcome === "unknown") this.#mayBeDeleted.add(key);
      }
    }
  }

  /** Compares recent commits with a scan, which includes the keys of other kinds. */
  async #audit(client: Client): Promise<void> {
    const { losses } = this.#kit.world;
    for (let audited = 0; !client.closing; await client.pause(4 * this.#kit.thinkMs)) {
      if (audited === this.#commits.length) continue;
      audited = this.#commits.length;
      const { who, prefix, position: at, versions } = this.#commits.at(-1)!;
      const options = { prefix, at, keysOnly: true, timeoutMs: client.timeoutMs };
      const reply = await client.ask(({ kv }) => Array.fromAsync(kv.list(options)), ["compacted"]);
      if (
        !reply.ok ||
        losses.groupsOf({ from: prefix, to: `${prefix}\xff` }).some((id) => losses.reaches(id)) &&
          excused("split-commands")
      ) continue;
      this.counts.sinkScans++;
      const stored = new Map(reply.value.map(({ key, version }) => [key, version]));
      // The history omits old keep-alives of etcd's leases.
      const key = [...stored.keys(), ...versions.keys()].find((key) =>
        stored.get(key) !== versions.get(key) && !key.startsWith("etcd/leases/")
      );
      demand(
        key === undefined,
        "sink",
        () =>
          `${who} committed "${key}" at ${versions.get(key!)} for ${at}, where a scan has ${
            stored.get(key!)
          }`,
      );
    }
  }

  async #run(program: Program): Promise<void> {
    const { client, prefix } = program;
    const { world } = this.#kit;
    const platform = { clock: outsideClock(world.loop), entropy: () => client.prng.next() };
    for (; !world.work.finished; await client.pause(client.closing ? 20 : 150)) {
      client.moveOn();
      const source = client.source();
      if (source === null) continue;
      const life = new AbortController();
      const die = (): void => life.abort();
      const forget = source.incarnation?.onEnd(die);
      const handle = paged(source);
      const options = { heartbeatMs: 1_000, signal: life.signal, onStatus: () => {} };
      const start = (): void => {
        program.mirror = new RunningMirror(
          platform,
          handle,
          { prefix },
          isShared ? sink : { ...sink },
          options,
        );
        program.mirror.done.catch((error: unknown) => {
          if (!life.signal.aborted && !(error instanceof CarillonError && error.code === "closed")) {
            world.loop.fail(error);
          }
          die();
        });
      };
      // Like a React effect, it does not await `close`, and may create a new sink over the same store.
      const isShared = client.prng.chance(0.5);
      const mayRestart = (count: "sinkRestarts" | "sinkRestartsInCall", chance: number): void => {
        if (life.signal.aborted || client.closing || !client.prng.chance(chance)) return;
        this.counts[count]++;
        void program.mirror!.close();
        start();
      };
      const sink = this.#sinkOf(program, life.signal, () => mayRestart("sinkRestartsInCall", 0.2));
      start();
      const diesAt = client.now + client.prng.pick([30, 300, 3_000, 10_000]) * client.prng.range(0.5, 1);
      while (!life.signal.aborted && !world.work.finished && (client.closing || client.now < diesAt)) {
        await world.loop.sleep(20);
        mayRestart("sinkRestarts", 0.01);
        // Its client may know only a node that has left.
        if (client.closing && !world.reachable().includes(client.node)) break;
      }
      die();
      forget?.();
      if (client.prng.chance(0.2)) program.cursor = null;
    }
  }

  #sinkOf(program: Program, life: AbortSignal, duringCall: () => void): MirrorSink {
    const { client, prefix } = program;
    const isSlow = client.prng.chance(0.4);
    const { loop } = this.#kit.world;
    let isInCall = false;
    const demandIdle = (): void =>
      demand(
        !isInCall,
        "sink",
        () => `the sink of ${client.name} is called before its previous call has ended`,
      );
    const step = async (act: () => void): Promise<void> => {
      demandIdle();
      if (isSlow) {
        isInCall = true;
        loop.queue.after(0, duringCall);
        await loop.sleep(client.prng.range(0, 40));
        isInCall = false;
      }
      if (!life.aborted) act();
    };
    const commit = (copy: Copy, cursor: string): void => {
      Object.assign(program, { copy, cursor });
      const versions = new Map(Array.from(copy, ([key, { version }]) => [key, version]));
      const position = cursor.split(".")[1]!;
      this.counts.sinkCommits++;
      this.#commits.push({ who: client.name, prefix, position, versions });
      for (let slot = 0; slot < slots && prefix === ""; slot++) {
        const [a, z] = pairOf(slot).map((key) => versions.get(key));
        demand(
          a === z || this.#isExcused(),
          "sink",
          () => `${client.name} committed half a transaction at ${position}: ${a} and ${z}`,
        );
      }
    };
    return {
      cursor: () => {
        demandIdle();
        return program.cursor;
      },
      apply: (changes, cursor) => step(() => commit(this.#apply(program.copy, changes, true), cursor)),
      beginLoad: () => {
        demandIdle();
        const loaded: Copy = new Map();
        this.counts.sinkLoads++;
        return {
          write: (changes) => step(() => this.#apply(loaded, changes, false)),
          commit: (cursor) => step(() => commit(loaded, cursor)),
        };
      },
    };
  }

  #apply(copy: Copy, changes: readonly MirrorChange[], isExact: boolean): Copy {
    for (const change of changes) {
      if (change.kind === "put") {
        const { key, version, expiresAtMs } = change.entry;
        this.#writes.get(key)?.set(version, true);
        copy.set(key, { version, expiresAtMs });
      } else if (change.kind === "delete") copy.delete(change.key);
      else {
        const version = copy.get(change.key)?.version;
        demand(
          !isExact || version === change.version ||
            this.#kit.world.losses.strikes(change.key) && excused("struck-data") || this.#isExcused(),
          "sink",
          () => `a sink has "${change.key}" at ${version}, and gets a renewal of ${change.version}`,
        );
        this.counts.sinkRenewals++;
        if (version !== undefined) copy.set(change.key, { version, expiresAtMs: change.expiresAtMs });
      }
    }
    return copy;
  }
}

/** Small pages, so that loads take several. */
function paged({ api: { kv } }: Source): { readonly kv: Kv } {
  const scan = (options: ScanOptions = {}): ReturnType<Kv["scan"]> =>
    kv.scan({ limit: options.prefix === "" ? 8 : 2, ...options });
  return { kv: { scan, get: kv.get.bind(kv), watch: kv.watch.bind(kv) } as Kv };
}

type Held = Pick<Entry, "version"> & { readonly expiresAtMs?: number | undefined };

function isSame(a: Held | null | undefined, b: Held | null | undefined): boolean {
  return a?.version === b?.version && Math.abs((a?.expiresAtMs ?? 0) - (b?.expiresAtMs ?? 0)) < ttlStepMs / 2;
}
