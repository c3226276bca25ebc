/**
 * An operator restores all of a recovered cluster's backup into an unused one. That must then have the same data, keep the
 * order of etcd's keys, and refuse to read the past of its source.
 */
import { parsePosition } from "../../../core/position.ts";
import { unixMillis } from "../../../edge/runtime.ts";
import { timeOfMajor } from "../../../services/machines/log/time.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client } from "../client.ts";
import { Adapter } from "./adapters.ts";
import { sightLedger } from "./backups.ts";
import type { Kit, Users } from "./kit.ts";
import { type BackupFile, read, save, type Saved, textOf } from "./saved.ts";

export class FullRestore implements Users {
  readonly #kit: Kit;
  readonly #file: BackupFile;

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#file = kit.world.plan.work.restore!;
  }

  begin(): Promise<void>[] {
    return [this.#restore()];
  }

  async finish(client: Client): Promise<void> {
    const { operator, coverage } = this.#kit.world;
    const source = await read(this.#file);
    const target = await read(await save(operator.at(client.node).components.services, {}));
    // This cluster's clock is ahead, so some entries have expired.
    const nowMs = unixMillis(this.#kit.world.machines.get(client.node)!.clock.now(client.now).wall);
    const lasting = [...source.entries].filter(([key, { expiresAtMs = Infinity }]) =>
      expiresAtMs > nowMs || target.entries.has(key)
    );
    const [expected, found] = [linesOf({ ...source, entries: new Map(lasting) }), linesOf(target)];
    const odd = [...expected, ...found].find((line) => expected.includes(line) !== found.includes(line));
    demand(odd === undefined, "full-restore", () => `only one of the two clusters has ${odd}`);
    const at = new Date(timeOfMajor(parsePosition(source.head.position)!.major)).toISOString();
    const past = await client.ask(({ kv }) => kv.count({ at }), ["compacted"]);
    demand(
      !past.ok && past.code === "compacted",
      "full-restore",
      () => `a count at the time of the backup gives ${past.ok ? past.value.count : past.code}`,
    );
    await this.#checkEtcd(client, source);
    await sightLedger(this.#kit, client, "full-restore");
    coverage.add("recoveries: restored clusters");
  }

  check(): void {}

  async #restore(): Promise<void> {
    const { operator, plan, loop } = this.#kit.world;
    await loop.sleep(plan.safetyMs);
    await operator.until("the new cluster", async () => (await operator.at(1).admin.readiness()).ready);
    await operator.restore(1, this.#file, { layout: "keep" });
  }

  async #checkEtcd(client: Client, { entries }: Saved): Promise<void> {
    const body = JSON.stringify({ key: btoa("\0"), range_end: btoa("\0") });
    const response = await new Adapter(this.#kit, "etcd").send(client, { path: "/v3/kv/range", body });
    demand(typeof response !== "string", "full-restore", () => "etcd's keys cannot be read");
    const { kvs = [] } = JSON.parse(textOf(response as Uint8Array)) as {
      kvs?: { key: string; mod_revision: string }[];
    };
    const keys = kvs.map(({ key, mod_revision }) => ({
      name: atob(key),
      revision: BigInt(mod_revision),
      version: entries.get(`etcd/keys/${atob(key)}`)!.version,
    }));
    for (const { name, version, revision } of keys) {
      const later = keys.find((other) => other.version > version && other.revision <= revision);
      demand(
        later === undefined,
        "full-restore",
        () => `etcd's key ${later!.name} no longer follows ${name}`,
      );
    }
  }
}

function linesOf({ entries, logs }: Saved): string[] {
  return [
    ...[...entries].map(([key, { bytes }]) => key.startsWith("etcd/") ? key : `${key} = ${textOf(bytes)}`),
    ...[...logs].flatMap(([name, { records }]) =>
      records.map(({ offset, bytes }) => `${name} ${offset} = ${textOf(bytes)}`)
    ),
  ];
}
