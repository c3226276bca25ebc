/**
 * The checker of tests/data/archives. An archive has what one release wrote: the directories of some clusters, called
 * sites, their backups, and `expected.json`. Most state is there twice: from era 1 in checkpoints, and from era 2
 * unapplied in journals. The nodes run in a simulation, which has the stored addresses and a clock that is set back.
 */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Simulation } from "../../harness/simulation/simulation.ts";
import { Cluster, type Site } from "./cluster.ts";
import { type Json, settled } from "./http.ts";
import { differences, type Things, without } from "./things.ts";

export interface StoredSite extends Site {
  /** Waits for what was under way when the archive was written, and checks its outcome. */
  readonly resume?: (cluster: Cluster) => Promise<void>;
  /** What every node must hold. */
  readonly stored: Things;
  readonly read: (url: string, cluster: Cluster) => Promise<Things>;
  /** Checks what shows only when it is used, such as leases and idempotency keys. */
  readonly use?: (cluster: Cluster) => Promise<void>;
}

export interface Backup {
  readonly name: string;
  /** The cluster to restore into. Default: one new node. */
  readonly into?: "regions" | Site;
  readonly command?: Site["command"];
  /** The arguments of `backup restore`. `@` stands for the archive's folder. */
  readonly restore: string;
  readonly stored: Things;
  readonly read: (url: string) => Promise<Things>;
  readonly use?: (cluster: Cluster) => Promise<void>;
}

/** The nodes of most sites since 0.2.0. */
export const threeRegions = { nodes: ["fra-1", "iad-1", "sin-1"], port: 5784 };
export const oneNode = { nodes: ["fra-1"], port: 5784 };

/** A restore assigns these anew, as docs/backup.md says. */
const reassigned = [
  ...["version", "position", "generation", "firstAtMs", "create_revision", "mod_revision"],
  ...["done", "retried", "failed"],
];
const timeoutMs = 600_000;

export class Archive {
  readonly folder: string = mkdtempSync(join(tmpdir(), "carillon-archive-"));
  readonly expected: Json;
  readonly #release: string;
  readonly #unixMs: number;

  /** The nodes start `laterMs` after the archive was written. Idempotency records last a day. */
  constructor(release: string, laterMs = 3_600_000) {
    afterAll(() => rmSync(this.folder, { recursive: true, force: true }));
    const file = join(import.meta.dir, `../../data/archives/${release}.tar.xz`);
    const { exitCode, stderr } = Bun.spawnSync(["tar", "-xpf", file, "--no-same-owner"], {
      cwd: this.folder,
    });
    if (exitCode !== 0) throw new Error(`Cannot unpack ${file}: ${stderr}`);
    this.expected = JSON.parse(readFileSync(join(this.folder, "expected.json"), "utf8"));
    this.#release = release;
    this.#unixMs = new Date(this.expected.at).getTime() + laterMs;
  }

  /** Registers a test for each site. */
  opens(sites: readonly StoredSite[]): void {
    for (const site of sites) {
      test(`the site "${site.name}" of ${this.#release} opens whole, and continues`, async () => {
        using _simulation = this.simulation();
        await using cluster = new Cluster(this.folder, site);
        await cluster.adopt();
        await cluster.start();
        await settled(cluster.url);
        await site.resume?.(cluster);
        for (const url of cluster.urls) {
          expect(differences(await site.read(url, cluster), site.stored), url).toEqual([]);
        }
        await site.use?.(cluster);
        await cluster.expectAgreement();
        const before = await site.read(cluster.url, cluster);
        await cluster.stop();
        await cluster.start();
        expect(differences(await site.read(cluster.url, cluster), before), "after a restart").toEqual([]);
      }, timeoutMs);
    }
  }

  /** Registers a test for each backup. */
  restores(backups: readonly Backup[]): void {
    for (const { name, into, command, restore, stored, read, use } of backups) {
      test(`the ${name} of ${this.#release} is restored whole`, async () => {
        using _simulation = this.simulation();
        const site = typeof into === "object"
          ? into
          : { name: name.replaceAll(" ", "-"), ...into ? threeRegions : oneNode, command };
        await using cluster = new Cluster(this.folder, site);
        if (into === "regions") await cluster.bootstrap();
        else if (into !== undefined) await cluster.adopt();
        await cluster.start();
        await cluster.run(`backup restore ${restore}`);
        const found = await read(cluster.url);
        // An entry is given the rest of its TTL, so it expires later by the time that its write takes.
        for (const [thing, { expiresAtMs }] of Object.entries(stored)) {
          if (Math.abs(found[thing]?.expiresAtMs - expiresAtMs) < 20_000 && expiresAtMs) {
            found[thing].expiresAtMs = expiresAtMs;
          }
        }
        const lasting = without(stored, into === "regions" ? reassigned : [...reassigned, "group"]);
        expect(differences(found, lasting)).toEqual([]);
        await use?.(cluster);
      }, timeoutMs);
    }
  }

  simulation(): Simulation {
    return new Simulation({ unixMs: this.#unixMs, stepMs: 1 });
  }
}
