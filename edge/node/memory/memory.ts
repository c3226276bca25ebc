/** Enforces a node's memory budget while it runs, and reports its use. */
import type { MemoryStatus, StateBytes } from "../../../services/api/status.ts";
import { sharedBytes } from "../../../services/call/memory/key_space.ts";
import { blockedBytes, heldBytes } from "../../../services/replica/held.ts";
import type { Services } from "../../../services/services.ts";
import { CounterTrimmer } from "../../../services/dispatch/txn/counter_trimmer.ts";
import type { Admission } from "../../access/admission.ts";
import type { Runtime } from "../../runtime.ts";
import type { Budget } from "./budget.ts";
import { FullIndexes } from "./full_indexes.ts";
import { MemoryGuard } from "./memory_guard.ts";
import type { ResolvedOptions } from "../resolve.ts";
import { shareOf } from "./shortfalls.ts";
import type { RunningNode } from "../start_node.ts";

export interface NodeMemoryOptions extends Pick<ResolvedOptions, "self" | "topology" | "budget"> {
  readonly runtime: Runtime;
  readonly node: RunningNode;
  readonly admission: Admission;
  /** They are created later, because they need `indexes`. */
  readonly services: () => Services;
  /** A state transfer needs their room for the second copy of the indexes. */
  readonly dropCaches: () => void;
  readonly log: (message: string) => void;
}

/**
 * Commands that wait for a lost region have this many times the room of the other parked ones, apart from it, so that writes
 * among healthy groups continue. Further commands for that region fail before they are parked.
 */
const blockedFactor = 4;
/** Pressure can come and go several times a second. */
const noticeEveryMs = 60_000;

export class NodeMemory {
  readonly guard: MemoryGuard;
  readonly indexes: FullIndexes;
  readonly #budget: Budget;
  readonly #measure: () => StateBytes;
  readonly #residentBytes: () => number;

  constructor(
    { runtime, self, topology, budget, node, admission, services, dropCaches, log }: NodeMemoryOptions,
  ) {
    const { clock, resources: { residentBytes } } = runtime;
    this.#residentBytes = residentBytes;
    this.#budget = budget;
    this.#measure = () => {
      const { replicas, quotas } = services().context;
      const state = heldBytes(replicas, topology, node.checkpointing.disk !== null);
      return { ...state, logs: state.logs + quotas.logBytes };
    };
    const trimmer = new CounterTrimmer();
    this.indexes = new FullIndexes({
      self,
      topology,
      clock,
      limits: budget,
      readers: admission.readers,
      measure: () => {
        const state = this.#measure();
        if (state.counters > budget.counterBytes) trimmer.trim(services().context, budget.counterBytes);
        if (state.parked < budget.parkedBytes / 2) return state;
        const blocked = Math.min(
          blockedBytes(services().context.replicas),
          blockedFactor * budget.parkedBytes,
        );
        return { ...state, parked: state.parked - blocked };
      },
      send: (to, message) => node.link?.send({ to, message }),
      log,
    });
    node.onAdvisories.push((from, one) => one.topic === "memory" && this.indexes.onAdvisory(from, one));
    let noticedAt = -Infinity;
    this.guard = new MemoryGuard({
      clock,
      budgetBytes: budget.bytes,
      residentBytes,
      arrayBytes: runtime.arrayBytes,
      collect: () => runtime.giveMemoryBack(),
      onShort: () => admission.readers.limitServerBuffers(budget.serverBuffersBytes),
      onPressure(isOn): void {
        admission.restrict(isOn);
        if (isOn) dropCaches();
        if (!isOn || clock.now().mono < noticedAt + noticeEveryMs) return;
        noticedAt = clock.now().mono;
        log(
          `Memory is short: the process uses ${Math.round(residentBytes() / 2 ** 20)} of ${
            Math.round(budget.bytes / 2 ** 20)
          } MiB, so fewer requests are admitted; raise node.memoryMb or the container's limit`,
        );
      },
    });
  }

  close(): void {
    this.guard.close();
    this.indexes.close();
  }

  status(): MemoryStatus {
    const stateBytes = this.#measure();
    return {
      budgetBytes: this.#budget.bytes,
      source: this.#budget.source,
      residentBytes: this.#residentBytes(),
      isUnderPressure: this.guard.isUnderPressure,
      keyBytes: sharedBytes(stateBytes),
      keyBytesMax: shareOf(stateBytes, this.indexes.limits),
      refusesKeys: this.indexes.own.some(({ growth }) => growth === "entries" || growth === "values"),
      stateBytes,
    };
  }
}
