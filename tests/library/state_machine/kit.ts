/** Three regions of one node, and a machine that lists its commands. */
import type { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { LoggedStateMachine } from "../../../edge/state_machine/state_machine.ts";
import type { Logs, Machine, Replica, ServeOptions, StateMachine } from "../../../state-machine.ts";
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts";
import { Mortal } from "../../harness/mortal.ts";

export const partitions = ["a/m", "b/m", "c/m"];

/** Node `na` has the group `a`, with the keys and logs from "a", and so on. */
export async function startRegions(options: ClusterOptions = {}): Promise<Cluster> {
  const bounds = [["a", "", "b"], ["b", "b", "c"], ["c", "c", null]] as const;
  const cluster = await Cluster.start(
    withMeta(parseTopology({
      nodes: bounds.map(([name]) => ({ name: `n${name}`, region: name })),
      groups: bounds.map(([name, from, to]) => ({
        name,
        acceptors: [`n${name}`],
        learners: [`n${name}`],
        keys: [{ from, to }],
      })),
    })),
    { delayMs: () => 5, ...options },
  );
  await cluster.settled();
  return cluster;
}

export async function startNode(options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })), options);
  await cluster.settled();
  return cluster;
}

/** `{ say }` exchanges that value. The result is the length of the list, or what was exchanged. */
export type Command = string | { readonly say: unknown; readonly secret?: string };

export interface Listing extends Machine<Command, unknown, unknown> {
  list: unknown[];
  restores: number;
}

export function listing(list: unknown[] = []): Listing {
  return {
    list,
    restores: 0,
    async apply(command, { exchange }) {
      if (typeof command === "string") return this.list.push(command);
      const values = await exchange(command.say);
      this.list.push(values);
      return values;
    },
    snapshot() {
      return this.list;
    },
    async restore(items) {
      this.restores++;
      this.list = await Array.fromAsync(items);
    },
  };
}

export interface Store {
  cursor: string | null;
  list: unknown[];
}

export function durable(store: Store): Listing {
  return {
    ...listing([...store.list]),
    cursor: store.cursor,
    commit(cursor) {
      Object.assign(store, { cursor, list: [...(this as Listing).list] });
    },
  };
}

export interface Served {
  readonly replica: Replica;
  /** What `done` has rejected with. */
  error?: CarillonError;
  readonly reported: string[];
}

/** A user's process. Disposing of it kills it. */
export class Process extends Mortal implements Disposable {
  readonly machine: StateMachine<Command, unknown>;

  constructor(carillon: Logs, steps?: number) {
    super(globalPlatform, steps);
    this.machine = new LoggedStateMachine<Command, unknown>(
      this.connect(carillon),
      { partitions },
      this.platform,
    );
  }

  async serve(partition: string, machine: Machine<Command>, options: ServeOptions = {}): Promise<Served> {
    const reported: string[] = [];
    const onError = ({ message }: Error): unknown => reported.push(message);
    const served: Served = {
      reported,
      replica: await this.machine.serve(partition, machine, { onError, ...options }),
    };
    served.replica.done.catch((error) => served.error = error);
    return served;
  }

  /** Makes these calls one after the other. */
  async callAll(partition: string, count: number, name = "c"): Promise<void> {
    for (let at = 0; at < count; at++) await this.machine.call(partition, `${name}${at}`);
  }

  [Symbol.dispose](): void {
    this.kill();
  }
}
