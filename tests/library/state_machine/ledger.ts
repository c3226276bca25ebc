/** A balance whose rules differ by version, while its results do not: version N charges a fee of N - 1 for each deposit. */
import type { CarillonError } from "../../../core/errors.ts";
import type { Machine, ServeOptions } from "../../../state-machine.ts";
import { until } from "../../harness/until.ts";
import { type Command, Process, type Served, startNode } from "./kit.ts";

export interface Ledger extends Machine<Command, unknown, unknown> {
  balance: number;
  /** The versions that have written the snapshots which it has restored. */
  restored: unknown[];
  /** Overrides the version's fee. */
  fee?: number;
  /** A command at which it throws, after changing the balance. */
  poison?: string;
}

/** "balance" reads, and any other command deposits 100. */
export function ledger(version: number, changes: Partial<Ledger> = {}): Ledger {
  return {
    ...version > 0 && { rulesVersion: version, readableFrom: 0 },
    balance: 0,
    restored: [],
    async apply(command, context) {
      if (command === "balance") return this.balance;
      this.balance += 100 - (this.fee ?? Math.max(0, context.version! - 1));
      if (typeof command !== "string") await context.exchange(command.say);
      if ((typeof command === "string" ? command : command.say) === this.poison) throw new Error("poison");
      return true;
    },
    snapshot() {
      return [this.balance];
    },
    async restore(items, writer) {
      this.restored.push(writer);
      for await (const item of items) this.balance = item as number;
    },
    ...changes,
  };
}

/** One node and a caller. Each replica gets a process of its own. */
export async function startLedgers() {
  const cluster = await startNode();
  const node = cluster.node("n1");
  const caller = new Process(node);
  const processes = [caller];
  return {
    cluster,
    node,
    machine: caller.machine,
    sleep: (ms: number) => cluster.sleep(ms),
    call: (command: string) => caller.machine.call("a/m", command, { timeoutMs: 30_000 }),
    async serve(machine: Machine<Command>, partition = "a/m", options: ServeOptions = {}) {
      const process = new Process(node);
      processes.push(process);
      return Object.assign(await process.serve(partition, machine, options), {
        kill: process.kill,
      });
    },
    async [Symbol.asyncDispose]() {
      for (const process of processes) process.kill();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

export function errorOf(served: Served): Promise<CarillonError> {
  return until("the replica has stopped", () => served.error);
}
