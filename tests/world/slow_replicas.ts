/**
 * Stalls the replicas of `Machine.stalledGroups`, while their node votes, coordinates and applies its other groups. A real
 * replica is in this state while it reads entries back from a slow journal, which takes more data than a run writes.
 */
import { Source } from "../../core/merge/source.ts";
import type { Loop } from "./loop.ts";
import { runningProcess } from "./machine.ts";

let active: Loop | null = null;
/** The sources that wait for the end of a fault, rather than for a real read. */
const held = new Set<Source>();

/** Applies to the machines of this loop, until the returned function is called. */
export function allowSlowReplicas(loop: Loop): () => void {
  active = loop;
  return () => {
    active = null;
    held.clear();
  };
}

const { fill } = Source.prototype;
Source.prototype.fill = function (delivered) {
  if (held.size > 0 && held.delete(this)) this.isReading = false;
  if (!isStalled(this)) return fill.call(this, delivered);
  held.add(this);
  this.isReading = true;
  return "reading";
};

function isStalled(source: Source): boolean {
  const { head, next, isReading, group: { id, learner } } = source;
  if (active === null || head !== null || isReading || next > learner.learned) return false;
  return runningProcess(active)?.machine.stalledGroups.includes(id) === true && learner.readers.has(source);
}
