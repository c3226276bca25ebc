/** Runs users.ts on the operator's machine, and judges what it has seen. */
import { expect } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { elapse, until } from "../../harness/until.ts";
import { type Operator, secrets } from "./operator.ts";
import type { Observation } from "./users.ts";

const prefixes = ["fra/", "iad/", "sin/", "tenant/42/", "global/", "payments"];
const token = `${secrets}/clients/app.token`;

export interface Outage {
  /** The keys that were lost, and the prefixes whose calls may fail. */
  readonly affects: RegExp;
  /** The time of a backup from before the loss. */
  readonly backupAtMs: number;
  /** Just before the first machine was destroyed, and just before the restore began. */
  readonly fromMs: number;
  readonly restoreAtMs: number;
}

export class Application {
  readonly #operator: Operator;
  readonly #outages: (Outage & { readonly untilMs: number })[] = [];

  private constructor(operator: Operator) {
    this.#operator = operator;
  }

  static async start(operator: Operator): Promise<Application> {
    const { host } = operator;
    const bundle = await Bun.build({ entrypoints: [join(import.meta.dir, "users.ts")], target: "bun" });
    writeFileSync(host.path("/root/users.js"), await bundle.outputs[0]!.text());
    writeFileSync(host.path("/root/users.log"), "");
    host.copy(process.execPath, "/usr/local/bin/bun");
    void host.run(`${operator.as(token)}\nexec bun users.js >users.log`);
    return new Application(operator);
  }

  /** Outside the outages, no call has failed. No key has read as absent, unless it was written after the backup and lost. */
  async expectUndisturbed(): Promise<void> {
    await this.#untilWriting();
    const seen = this.#seen();
    const isInOutage = ({ prefix, atMs }: Observation): boolean =>
      this.#outages.some(({ affects, fromMs, untilMs }) =>
        affects.test(prefix) && fromMs <= atMs && atMs <= untilMs
      );
    expect(seen.filter((one) => one.failure !== undefined && !isInOutage(one))).toEqual([]);
    const durable = this.#durable();
    expect(seen.filter(({ absent }) => absent !== undefined && durable.has(absent))).toEqual([]);
  }

  /** Returns all keys of the cluster, with their values, and the halves of payments that lack the other. */
  async expectRestored(outage: Outage): Promise<{ stored: Map<string, string>; halves: string[] }> {
    await this.#untilWriting();
    this.#outages.push({ ...outage, untilMs: Date.now() });
    await this.expectUndisturbed();
    const durable = this.#durable();
    const lines = (await this.#operator.carillon("kv ls '' --ndjson 2>/dev/null", token)).trim().split("\n");
    const stored = new Map(lines.map((line) => JSON.parse(line)).map(({ key, text }) => [key, text]));
    expect(durable.size).toBeGreaterThan(200);
    expect([...durable].filter((key) => stored.get(key) !== key)).toEqual([]);
    // The listing is no snapshot, so it may split the payments that were made meanwhile.
    const numberOf = (key: string): number => Number(key.split("/paid/")[1]);
    const last = numberOf([...durable].findLast((key) => key.includes("/paid/"))!);
    const isWhole = (number: number): boolean =>
      stored.has(`fra/paid/${number}`) && stored.has(`sin/paid/${number}`);
    return {
      stored,
      halves: [...stored.keys()].filter((key) => numberOf(key) <= last && !isWhole(numberOf(key))),
    };
  }

  /** The acknowledged keys that no outage may have taken. */
  #durable(): Set<string> {
    const mayBeLost = (key: string, atMs: number): boolean =>
      this.#outages.some(({ affects, backupAtMs, restoreAtMs }) =>
        affects.test(key) && backupAtMs <= atMs && atMs <= restoreAtMs
      );
    return new Set(
      this.#seen().flatMap(({ written = [], atMs }) => written.filter((key) => !mayBeLost(key, atMs))),
    );
  }

  async #untilWriting(): Promise<void> {
    const { length } = this.#seen();
    await until("the application writes everywhere", async () => {
      await elapse(500, "each check parses the whole log");
      const recent = this.#seen().slice(length).filter(({ written }) => written !== undefined);
      return prefixes.every((prefix) => recent.filter((one) => one.prefix === prefix).length > 2);
    }, 90_000);
  }

  #seen(): Observation[] {
    const lines = readFileSync(this.#operator.host.path("/root/users.log"), "utf8").split("\n");
    return lines.slice(0, -1).map((line) => JSON.parse(line));
  }
}
