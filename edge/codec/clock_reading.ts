/** A clock reading is encoded as the first beat of a heartbeat. The clock of that beat is out of range. */
import type { Micros } from "../../core/ids.ts";
import type { Beat, ClockReading, Heartbeat, Trust } from "../../core/message.ts";
import { withProbes } from "./probe.ts";

const readingGroup = 65_534;
const trusts: readonly Trust[] = ["unknown", "assumed", "confirmed"];
/** Added to times, which are negative on a machine that believes it is 1970. */
const bias: Micros = 2 ** 51;

export function beatOfReading({ trust, wall, time, steady }: ClockReading): Beat {
  return {
    group: readingGroup,
    voting: false,
    promised: 0,
    logBallot: 0,
    voted: 0,
    last: 0,
    decided: trusts.indexOf(trust),
    clock: Number.MAX_SAFE_INTEGER,
    coordinates: 0,
    slots: biased(wall),
    safe: biased(time),
    trimmed: biased(steady),
  };
}

/** Separates the reading, if there is one, from the beats and probes after it. */
export function withReading(all: readonly Beat[]): Pick<Heartbeat, "reading" | "beats" | "probes"> {
  const reading = all[0]?.group === readingGroup ? readingOf(all[0]) : null;
  return reading === null ? withProbes(all) : { reading, ...withProbes(all.slice(1)) };
}

function readingOf(beat: Beat): ClockReading | null {
  const trust = trusts[beat.decided];
  const unused = beat.promised + beat.logBallot + beat.voted + beat.last + beat.coordinates;
  if (trust === undefined || beat.voting || unused !== 0 || beat.clock !== Number.MAX_SAFE_INTEGER) {
    return null;
  }
  return { trust, wall: beat.slots - bias, time: beat.safe - bias, steady: beat.trimmed - bias };
}

function biased(time: Micros): number {
  return Math.min(Math.max(time + bias, 0), Number.MAX_SAFE_INTEGER);
}
