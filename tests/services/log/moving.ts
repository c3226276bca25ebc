/** A cluster in which the test plays the reconciler, and can stop the driver of a log move before any of its commands. */
import { formatPosition } from "../../../core/position.ts";
import type { LogMoveTask } from "../../../services/move/logs/mover.ts";
import type { LogSelection } from "../../../services/log/selection.ts";
import type { Services } from "../../../services/services.ts";
import { settled } from "../../harness/sequencer.ts";
import { type ServicesCluster, servicesCluster } from "../../harness/services_cluster.ts";

export const [eu, us, asia] = [1, 2, 3] as const;
const topology = {
  groups: [{ name: "eu", keys: [{ to: "m" }] }, { name: "us", keys: [{ from: "m" }] }, { name: "asia" }],
};
const never = new AbortController().signal;

export class Moving implements AsyncDisposable {
  readonly cluster: ServicesCluster = servicesCluster({ topology, nodes: 3 });
  /** Clients use `a` and `b`. The third node only drives moves. */
  readonly a: Services = this.cluster.services[0]!;
  readonly b: Services = this.cluster.services[1]!;
  /** Every command that the third node has proposed, or would have. */
  readonly steps: { readonly group: number; readonly payload: Uint8Array }[] = [];
  /** What the configuration has recorded, by move. */
  readonly stages = new Map<number, "committed" | "moved" | "cancelled">();
  #allowed = Infinity;
  #onStopped = (): void => {};
  #moves = 0;

  constructor() {
    const { orderers, sequencer } = this.cluster;
    sequencer.votes = true;
    const driver = orderers[2]!;
    const propose = driver.propose.bind(driver);
    driver.propose = (group, payload, refused) => {
      this.steps.push({ group, payload: payload.slice() });
      if (this.#allowed-- > 0) propose(group, payload, refused);
      else this.#onStopped();
    };
  }

  task(source: number, target: number, selection: LogSelection = { prefix: "" }): LogMoveTask {
    const number = ++this.#moves;
    const commit = (): Promise<boolean> => {
      if (!this.stages.has(number)) this.stages.set(number, "committed");
      return Promise.resolve(this.stages.get(number) !== "cancelled");
    };
    return { number, settled: 0, epoch: 0, source, target, selection, commit };
  }

  /** Drives the move to its end. */
  async finish(task: LogMoveTask, driver: Services = this.b): Promise<void> {
    await this.within(this.#drive(task, driver));
  }

  /** Lets the third node order this many commands of the move. Returns false if it needed no more. */
  begin(task: LogMoveTask, commands: number): Promise<boolean> {
    return this.interrupted(commands, (driver) => this.#drive(task, driver));
  }

  /** Like `begin`, for any work of the third node. */
  async interrupted(commands: number, work: (driver: Services) => Promise<unknown>): Promise<boolean> {
    this.#allowed = commands;
    const stopped = new Promise<boolean>((resolve) => this.#onStopped = () => resolve(true));
    const driving = work(this.cluster.services[2]!).then(() => false);
    const isStopped = await this.within(Promise.race([stopped, driving]));
    await settled();
    return isStopped;
  }

  /** Returns false if it is too late. */
  async cancel(task: LogMoveTask): Promise<boolean> {
    if (this.stages.has(task.number)) return false;
    this.stages.set(task.number, "cancelled");
    await this.within(this.b.logMover.reclaim(task));
    await this.within(this.b.logMover.discard(task));
    return true;
  }

  /** Orders all of the third node's commands once more, as if they had been delayed. */
  async repeatSteps(steps = this.steps): Promise<void> {
    for (const { group, payload } of steps) {
      this.cluster.sequencer.inject(group, payload);
      await settled();
    }
  }

  /** Lets time pass until the promise is settled. */
  async within<T>(promise: Promise<T>): Promise<T> {
    let isOver = false;
    promise.finally(() => isOver = true).catch(() => {});
    await settled();
    while (!isOver) await this.cluster.timers.advance(10);
    return await promise;
  }

  /** Replaces the state of node `a` by its own checkpoints. */
  reload(): void {
    for (const replica of this.a.replicas) {
      const snapshot = replica.snapshot();
      const restore = replica.restore(snapshot.position, this.cluster.orderers[0]!.places(replica.groups));
      for (let piece; (piece = snapshot.next(4_096)) !== null;) restore.add(piece.slice());
      for (const _ of restore.takeOwn());
      if (!restore.finish()) {
        throw new Error(`Cannot reload ${replica.name} at ${formatPosition(snapshot.position)}`);
      }
    }
  }

  /** The records that each group stores. */
  get stored(): number[] {
    return this.a.stats().replicas.map(({ log }) => log!.records);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const services of this.cluster.services) await services.close();
  }

  async #drive(task: LogMoveTask, { logMover }: Services): Promise<void> {
    if (this.stages.get(task.number) !== "moved") {
      if (await logMover.move(task, never) !== "moved") return;
      this.stages.set(task.number, "moved");
    }
    await logMover.clear(task);
  }
}

/** Runs `check` with a new cluster for each number of commands, until it reports that the move needed no more. */
export async function atEachStep(
  check: (moving: Moving, commands: number) => Promise<boolean>,
): Promise<number> {
  for (let commands = 0;; commands++) {
    await using moving = new Moving();
    if (!await check(moving, commands)) return commands;
  }
}

export async function textsOf({ log }: Services, name: string): Promise<string[]> {
  return (await log(name).read({ limit: 1_000 })).records.map((record) => record.text());
}
