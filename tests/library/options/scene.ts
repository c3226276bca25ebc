/** The data on which one option of one operation is tried, and a typical call of every operation. */
import type { Carillon, Consumer, Job, Kv, Log, Session, Version } from "../../../services/api.ts";
import { carillonOperations } from "../../../services/operations/carillon.ts";
import { kvOperations } from "../../../services/operations/kv.ts";
import { consumerOperations, logOperations } from "../../../services/operations/log.ts";
import { callOn, type Operation } from "../../../services/operations/operation.ts";
import type { Cluster } from "../../harness/cluster.ts";

export const operations: readonly Operation[] = [
  kvOperations,
  logOperations,
  consumerOperations,
  carillonOperations,
]
  .flatMap((records) => Object.values(records) as Operation[]);

export interface Handle {
  readonly calls: Session;
  /** Runs in the same tick as each call. */
  readonly beside?: () => void;
}

/** A result, of whichever operation. */
// deno-lint-ignore no-explicit-any
export type Result = any;

const yearMs = 366 * 86_400_000;

/** The arguments before the options, where the record's parameters do not tell them. */
const operands: Readonly<Record<string, (scene: Scene) => unknown[]>> = {
  "kv.getMany": ({ key }) => [[key]],
  "kv.insert": ({ prefix }) => [`${prefix}new`, "9"],
  "kv.lock": ({ name }) => [name],
  "log.retain": () => [{ records: 9 }],
  "log.schedule": () => ["s", { everyMs: yearMs }, String(Date.now())],
  "log.unschedule": () => ["s"],
  "log.trim": () => [1],
  "log.delay": () => [[{ offset: 0, untilMs: Date.now() + 60_000 }]],
  "log.cancel": () => ["id"],
  "log.restoreJobs": () => [new Uint8Array(0)],
  "log.replay": () => ["w"],
  "log.runJob": () => [`0-${"0".repeat(24)}`],
  "log.replayJob": () => [`0-${"0".repeat(24)}`],
  "log.cancelJob": () => [`0-${"0".repeat(24)}`],
  "log.consume": () => ["w"],
  "consumer.seek": () => [2],
  append: ({ name }) => [[name], ["9"]],
  commit: () => [],
};

/** Three keys, which end in 1 to 3, or a log of three records with the consumer `w`. */
export class Scene {
  readonly cluster: Cluster;
  readonly operation: Operation;
  readonly name: string;
  readonly prefix: string;
  readonly key: string;
  /** These belong to the acceptor, and not to the handle under test. */
  readonly node: Carillon;
  readonly kv: Kv;
  readonly log: Log;
  readonly consumer: Consumer;
  /** When the data was written. */
  version: Version = "";
  /** The first record, for `settle`. */
  job!: Job;
  readonly #handle: Handle;

  constructor(cluster: Cluster, handle: Handle, operation: Operation, name: string) {
    this.cluster = cluster;
    this.#handle = handle;
    this.operation = operation;
    // A name with a slash places a log like a key.
    this.name = name;
    this.prefix = `${name}/`;
    this.key = `${name}/1`;
    this.node = cluster.node("acceptor");
    this.kv = this.node.kv;
    this.log = this.node.log(name);
    this.consumer = this.log.consumer("w");
  }

  async fill(): Promise<void> {
    const { scope, label } = this.operation;
    if (label === "log.create") return;
    if (scope === "log" || scope === "logs" || scope === "catalog") {
      await this.log.create({ group: "near", consumers: ["w"] });
      if (label.includes("schedule")) {
        await this.cluster.at("acceptor").log(this.name).schedule("s", { everyMs: yearMs }, "1");
      }
      this.version = (await this.log.appendAll(["1", "2", "3"])).position;
      if (label === "log.replay") {
        await this.consumer.settle({
          fail: (await this.consumer.take({ limit: 3 })).jobs.map(({ id }) => id),
        });
      }
      if (["log.trim", "log.delete", "consumer.forget"].includes(label)) await this.consumer.seek(3);
      if (label === "consumer.settle") this.job = (await this.consumer.take()).jobs[0]!;
    } else {
      const txn = this.node.txn();
      for (const n of "123") txn.put(this.prefix + n, n, label === "kv.renew" ? { ttlMs: 60_000 } : {});
      this.version = (await txn.commit()).position;
    }
  }

  /** Collects a list, and takes the first item of any other stream. `range` replaces the prefix. */
  async call(options: object = {}, range?: object): Promise<Result> {
    const result = this.open(options, range);
    if (!this.operation.isStream) return await result;
    if (this.operation === kvOperations.list) return { entries: await Array.fromAsync(result) };
    for await (const item of result) return item;
  }

  open(options: object = {}, range: object = { prefix: this.prefix }): Result {
    const { operation, operation: { label, parameters } } = this;
    const typical: Record<string, unknown> = {
      key: this.key,
      value: "9",
      values: ["9"],
      by: 1,
      groups: ["near"],
      version: this.version,
      moment: this.version,
      ttlMs: 60_000,
    };
    const args = operands[label]?.(this) ??
      parameters.map((one) => typeof one === "string" ? typical[one] : range);
    const settles = label === "consumer.settle" && !Object.values(options).some(Array.isArray);
    this.#handle.beside?.();
    return callOn(this.#target, operation, [...args, {
      ..."prefix" in operation.options && range,
      ...settles && { extend: [this.job.id] },
      ...options,
    }]);
  }

  /** "ok", or the code of the error. */
  outcome(options: object): Promise<string> {
    return this.call(options).then(() => "ok", (error) => error.code ?? String(error));
  }

  get #target(): object {
    const { calls } = this.#handle;
    switch (this.operation.label.split(".")[0]) {
      case "kv":
        return calls.kv;
      case "log":
        return calls.log(this.name);
      case "consumer":
        return calls.log(this.name).consumer("w");
      case "commit":
        return calls.txn().put(this.key, "9");
      default:
        return calls;
    }
  }
}
