/** Orders the withdrawal of wide commands that wait behind blocked ones; see machines/parking/withdrawal.ts. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { parkingService } from "../../machines/command.ts";
import { encodeResolve } from "../../machines/parking/command.ts";
import type { Parked } from "../../machines/parking/parked.ts";
import type { Withdrawals } from "../../machines/parking/withdrawal.ts";
import { blockedError } from "../reads/blocked.ts";
import type { Context } from "../context.ts";
import { order } from "../order.ts";

const what = (): string => "withdraw a blocked command";

/** Every replica asks, and the group ignores all requests but the first. */
export function withdrawalsOf(context: Context): Withdrawals {
  const requested = new WeakSet<Parked>();
  const send = async (group: GroupId, parked: Parked, blockedBy: readonly GroupId[]): Promise<void> => {
    const { position, origin } = parked;
    const bytes = encodeResolve({
      decisions: [{ position, origin, step: { kind: "withdraw", blockedBy } }],
      progress: [],
    });
    await order(context, {
      service: parkingService,
      group,
      bytes,
      isAdmitted: true,
      what,
      options: undefined,
    });
  };
  return {
    request(group, parked, blockedBy) {
      // A group that blocks itself cannot log the withdrawal either.
      if (blockedBy.includes(group)) return false;
      if (requested.has(parked)) return true;
      requested.add(parked);
      // This may be called during a delivery. After a failure, the next search for blocked commands asks again.
      void Promise.resolve().then(() => send(group, parked, blockedBy)).catch((error: unknown) => {
        requested.delete(parked);
        if (!(error instanceof CarillonError)) context.orderer.report(error);
      });
      return true;
    },
    errorOf({ position, claims: own }, blockedBy) {
      const claims = context.replicas.ofUsers.flatMap(({ parking }) => [...parking.conflicts(own)])
        .flatMap((other) => other.blockedBy === null ? [] : other.claims);
      return blockedError(context.orderer, { position, blockedBy, claims }, own, "execute a command");
    },
  };
}
