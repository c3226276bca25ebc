/**
 * Proposes what the resolver finds: steps to the groups' logs, and outcomes to the arbiter. Those of one flush share a command,
 * and at a saturated delegate those of one period.
 */
import type { Pace } from "../../core/effects.ts";
import type { Millis } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { groupById, hasGroup } from "../../core/topology.ts";
import { multicastService, parkingService, stamp } from "../machines/command.ts";
import { encodeResolve, runsOf } from "../machines/parking/command.ts";
import type { Parked } from "../machines/parking/parked.ts";
import type { Orderer } from "../replica/orderer.ts";
import type { Replica } from "../replica/replica.ts";
import type { Arbitration } from "./arbitration.ts";
import type { Demand } from "./demand.ts";
import { itemsMax } from "./exchange.ts";
import type { Pacer } from "./pacer.ts";
import type { GroupProgress } from "./progress.ts";
import { isSameAction } from "./rules.ts";
import { blockedMs } from "./stalls.ts";

/** How often a delegate measures how long a step takes to be logged. At a busy one, that step waits for no other entry. */
const sampleMs: Millis = 100;

export interface ProposalsOptions {
  readonly orderer: Orderer;
  readonly arbitration: Arbitration;
  readonly progress: GroupProgress;
  readonly pacer: Pacer;
  readonly demand: Pick<Demand, "has">;
  readonly onRefused: (parked: Parked) => void;
}

interface Plan {
  readonly commands: Set<Parked>;
  /** This node is the delegate of all, and each has another region. */
  isPaced: boolean;
}

export class Proposals {
  readonly #options: ProposalsOptions;
  readonly #planned = new Map<Replica, Plan>();
  #sampled: Parked | null = null;
  #sampledMs: Millis = -Infinity;

  constructor(options: ProposalsOptions) {
    this.#options = options;
  }

  /** Whether the next flush proposes something in any case. */
  isDue(replica: Replica): boolean {
    return this.#planned.get(replica)?.isPaced === false;
  }

  /** The action that the command has when it is flushed is proposed. */
  add(replica: Replica, parked: Parked, isPaced: boolean): void {
    const plan = this.#planned.get(replica) ?? { commands: new Set(), isPaced };
    plan.commands.add(parked);
    plan.isPaced &&= isPaced;
    this.#planned.set(replica, plan);
  }

  flush(): void {
    const { pacer } = this.#options;
    if (this.#planned.size > 0) this.#flush(pacer.isSaturated && pacer.isBusy);
  }

  changed(parked: Parked): void {
    if (parked !== this.#sampled || parked.stage.result === null) return;
    this.#sampled = null;
    this.#options.pacer.onLogged(this.#now() - this.#sampledMs);
  }

  readonly #flush = (mayWait = false): void => {
    for (const [replica, { commands, isPaced }] of this.#planned) {
      if (mayWait && isPaced) this.#options.pacer.beforeLogging(this.#flush);
      else if (this.#planned.delete(replica)) this.#propose(replica, [...commands], isPaced);
    }
  };

  #propose(replica: Replica, planned: readonly Parked[], isPaced: boolean): void {
    const { orderer, orderer: { topology, self }, arbitration, progress, onRefused } = this.#options;
    const { home } = replica;
    const refused = (): void => planned.forEach(onRefused);
    const isAble = hasGroup(topology, home) && groupById(topology, home).proposers.includes(self);
    if (!isAble || replica.trust === "invalid") return refused();
    const outcomes = planned.flatMap(({ position, origin, service, participants, action }) =>
      action?.kind === "propose" ? { position, origin, service, participants, ending: action.ending } : []
    );
    arbitration.propose(outcomes, refused);
    const steps = planned.flatMap(({ position, origin, action, prepares }) =>
      action === null || action.kind === "propose" ? [] : { position, origin, step: action, prepares }
    );
    const pace = this.#paceOf(replica, planned, isPaced);
    MARK: mark?.(
      "commit: a run of commands takes one step",
      runsOf(steps, (a, b) => a.prepares && b.prepares && isSameAction(a.step, b.step)).length < steps.length,
      home,
    );
    for (let from = 0; from < steps.length; from += itemsMax) {
      const bytes = encodeResolve({
        decisions: steps.slice(from, from + itemsMax),
        progress: progress.for(replica),
      });
      MARK: mark?.("commit: a decision is proposed", true, home);
      MARK: mark?.("commit: a decision waits for the next entry", pace === "entry", home);
      orderer.propose(home, stamp(bytes, parkingService, 0), refused, blockedMs, pace);
    }
  }

  #paceOf({ home }: Replica, planned: readonly Parked[], isPaced: boolean): Pace | undefined {
    const { pacer, demand } = this.#options;
    const preparing = isPaced ? planned.find(({ action }) => action?.kind === "prepare") : undefined;
    const sinceMs = this.#now() - this.#sampledMs;
    if (
      preparing !== undefined && sinceMs >= (this.#sampled === null ? sampleMs : blockedMs)
    ) {
      [this.#sampled, this.#sampledMs] = [preparing, this.#now()];
      if (pacer.isBusy) return undefined;
    }
    if (!demand.has(home) && planned.every(isSettled)) return "entry";
    return isPaced && planned.every(({ action }) => action?.kind === "prepare") ? "followed" : "tick";
  }

  #now(): Millis {
    return this.#options.orderer.multiGroup.clock().mono;
  }
}

/** All its groups are prepared, so neither they nor its caller need this group's decision. A message has listeners. */
function isSettled({ prepares, decision, service }: Parked): boolean {
  return prepares && decision !== null && service !== multicastService;
}
