/**
 * Rejoin counts are encoded in a heartbeat as beats with a clock that is out of
 * range, after the real ones, and in the journal as promises of group 0, which no cluster has.
 */
import type { JournalRecord } from "../../core/effects.ts";
import type { Ballot, GroupId } from "../../core/ids.ts";
import type { Beat, Heartbeat, RejoinCount } from "../../core/message.ts";

const beatGroup = 65_533;
const promiseGroup = 0;

export function beatOfCount({ group, node, count }: RejoinCount): Beat {
  return {
    group: beatGroup,
    voting: false,
    promised: 0,
    logBallot: 0,
    voted: 0,
    last: 0,
    decided: 0,
    clock: Number.MAX_SAFE_INTEGER,
    coordinates: 0,
    slots: group,
    safe: node,
    trimmed: count,
  };
}

/** Separates the counts from the beats before them. */
export function withCounts<Parts extends Pick<Heartbeat, "beats">>(
  parts: Parts,
): Parts & Pick<Heartbeat, "rejoins"> {
  const { beats } = parts;
  const first = beats.findLastIndex((beat) => !isCount(beat)) + 1;
  if (first === beats.length) return parts;
  const rejoins = beats.slice(first).map(({ slots: group, safe: node, trimmed: count }) => ({
    group,
    node,
    count,
  }));
  return { ...parts, beats: beats.slice(0, first), rejoins };
}

function isCount(beat: Beat): boolean {
  return beat.group === beatGroup && beat.clock === Number.MAX_SAFE_INTEGER && !beat.voting &&
    beat.promised + beat.logBallot + beat.voted + beat.last + beat.decided + beat.coordinates === 0;
}

export function promiseOfCount({ group, node, count }: RejoinCount): JournalRecord {
  return { kind: "promise", group: promiseGroup, ballot: count * 2 ** 32 + group * 2 ** 16 + node };
}

export function promiseOrCount(group: GroupId, ballot: Ballot): JournalRecord {
  if (group !== promiseGroup) return { kind: "promise", group, ballot };
  const count = Math.floor(ballot / 2 ** 32);
  return { kind: "rejoins", group: Math.floor(ballot / 2 ** 16) % 2 ** 16, node: ballot % 2 ** 16, count };
}
