/** Guesses when a group should stop waiting for the other participants of a command. A wrong guess costs an attempt. */
import type { GroupId, Millis } from "../../core/ids.ts";
import type { Parked } from "../machines/parking/parked.ts";
import type { Knowledge } from "./rules.ts";
import { silentMs, type Stalls } from "./stalls.ts";
import { hasVoted, isLost, type VoteStatus } from "./votes.ts";

/** Entry nodes send parts to a lost group for up to a second. Those commands need not wait for a timeout of their own. */
const suspectedMs: Millis = 1_500;
/** For a group that responds, but has yet to reach the command. */
const laggingMs: Millis = 2 * silentMs;
/** For an arbiter that seems to have a quorum, but records nothing. */
const renounceAfterMs: Millis = 10_000;

export interface Ages {
  /** Since the command was parked. */
  readonly ageMs: Millis;
  /** Since the group's last step. */
  readonly stageMs: Millis;
}

export class Suspicion {
  readonly #stalls: Pick<Stalls, "isSilent">;
  readonly #mono: () => Millis;
  /** When each group was last found silent. */
  readonly #foundMs = new Map<GroupId, Millis>();

  constructor(stalls: Pick<Stalls, "isSilent">, mono: () => Millis) {
    this.#stalls = stalls;
    this.#mono = mono;
  }

  /** `statuses`: one for each participant. */
  of(
    home: GroupId,
    { participants, stage }: Parked,
    statuses: readonly VoteStatus[],
    { ageMs, stageMs }: Ages,
    mayArbitrate: boolean,
  ): Pick<Knowledge, "isOverdue" | "areResponding" | "hasArbiter"> {
    const now = this.#mono();
    // A prepared group proposes the result, so it loses nothing by being wrong.
    let isOverdue = stage.result !== null && stageMs >= silentMs;
    let areResponding = ageMs >= silentMs;
    participants.forEach((group, at) => {
      const status = statuses[at]!;
      if (group === home || isLost(status)) return;
      // The group is back. A node that has a replica of it gets no notes that would show this.
      if (hasVoted(status) && now - ageMs > (this.#foundMs.get(group) ?? Infinity)) {
        this.#foundMs.delete(group);
      }
      const isSilent = this.#stalls.isSilent(group) || status.blockedBy?.includes(group) === true;
      if (isSilent && ageMs >= silentMs) this.#foundMs.set(group, now);
      areResponding &&= !isSilent;
      isOverdue ||= isSilent && now - (this.#foundMs.get(group) ?? -Infinity) < suspectedMs ||
        ageMs >= silentMs && (status.stage?.phase ?? "open") !== "open" ||
        ageMs >= laggingMs && status.kind === "unknown";
    });
    const hasArbiter = mayArbitrate &&
      (stage.phase === "open" || stageMs < renounceAfterMs || !areResponding);
    return { isOverdue, areResponding, hasArbiter };
  }
}
