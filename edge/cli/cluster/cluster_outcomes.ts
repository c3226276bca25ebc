/**
 * Whether a completed change of the cluster is still what the command asked for. Another command may have changed the
 * same node, group or keys while this one waited.
 */
import { covers, normalized } from "../../../core/key_ranges.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { ClusterConfig } from "../../cluster/control.ts";
import { rangeText } from "../../cluster/changes/keys.ts";
import { contains } from "../../cluster/document/ranges.ts";
import type { MoveJobStatus, MoveStatus } from "../../cluster/document/config_view.ts";
import { endsHistory, isPending } from "../../cluster/status/move_status.ts";
import { quote } from "../../cluster/document/refusals.ts";
import { targetsCalled } from "../../cluster/regions/owner.ts";
import { groupCalled } from "../../cluster/regions/view.ts";

/** `failed`: why the cluster is not as requested. `note` goes to standard error. */
export type Outcome = { readonly done: string; readonly note?: string } | { readonly failed: string };

/** `asked`: the configuration when the change was committed. `now`: when it was complete. */
export type Judge = (now: ClusterConfig, asked: ClusterConfig) => Outcome;

/** Whether the command is about this move. */
export type IsOwn = (move: MoveStatus, config: ClusterConfig) => boolean;

export const erasureNote: string =
  "Old copies remain on disk at the source, which erases them within 30 minutes (plus store.history, if that is set)";

type Group = ClusterConfig["groups"][number];

export type GroupField = "acceptors" | "learners" | "q1" | "q2" | "shape";

/** `done`: what to print on success. */
export function nodeRemoved(names: readonly string[], done: string): Judge {
  return (now, asked) =>
    now.nodes.some(({ id }) => names.some((name) => id === nodeIn(asked, name)?.id))
      ? overwritten(nodesText(names), "nodes")
      : { done };
}

export function nodeReplaced(name: string, by: string, done: string): Judge {
  return (now, asked) => {
    if (nodeIn(asked, name) === undefined) return { done };
    if (nodeIn(now, by) === undefined) return overwritten(`node ${by}`, "nodes");
    const lost = asked.groups.find((group) =>
      (["acceptors", "learners"] as const).some((role) =>
        group[role].includes(by) && groupIn(now, group.name)?.[role].includes(by) === false
      )
    );
    return lost === undefined
      ? nodeRemoved([name], done)(now, asked)
      : overwritten(`group ${lost.name}`, "groups");
  };
}

/** `coordinated`: the groups that the nodes still coordinate. */
export function nodeDrained(
  now: ClusterConfig,
  names: readonly string[],
  coordinated: readonly string[],
): Outcome {
  if (names.some((name) => [undefined, "member"].includes(nodeIn(now, name)?.state))) {
    return overwritten(nodesText(names), "nodes");
  }
  const rest = coordinated.length === 0
    ? ""
    : `, but ${names.length === 1 ? "it" : "one"} still coordinates ${
      coordinated.join(", ")
    }, where no other acceptor can take over`;
  return {
    done: `Drained ${nodesText(names)}${rest}; to undo: carillon nodes drain ${names.join(" ")} --undo`,
  };
}

export function nodeUndrained(names: readonly string[]): Judge {
  return (now) =>
    names.some((name) => [undefined, "drained"].includes(nodeIn(now, name)?.state))
      ? overwritten(nodesText(names), "nodes")
      : { done: `Undrained ${nodesText(names)}` };
}

export function nodesText(names: readonly string[]): string {
  return names.length === 0 ? "no node" : `node${names.length === 1 ? "" : "s"} ${names.join(", ")}`;
}

/** `fields`: those that the command has set. Commands that set different ones do not conflict. */
export function groupSet(name: string, fields: readonly GroupField[], done: string): Judge {
  return (now, asked) => {
    // A node that was invited meanwhile becomes a learner without a change of the group.
    const known = asked.nodes.map((node) => node.name);
    const valuesIn = (config: ClusterConfig): string => {
      const group = groupIn(config, name);
      const learners = known.filter((node) => group?.learners.includes(node));
      return JSON.stringify([group?.id, ...fields.map((field) => ({ ...group, learners })[field])]);
    };
    return valuesIn(now) === valuesIn(asked) ? { done } : overwritten(`group ${name}`, "groups");
  };
}

export function groupRemoved(name: string, done: string): Judge {
  return (now, asked) =>
    now.groups.some(({ id }) => id === asked.groups.find((group) => group.name === name)?.id)
      ? { failed: `Cannot remove group ${name}: a log was created in it meanwhile; carillon log ls shows it` }
      : { done };
}

export function keysMoved(range: KeyRange, group: string): Judge {
  return (now, asked) => {
    const outcome = owning(
      now,
      range,
      group,
      `The keys now belong to ${targetsCalled(now, group).length > 1 ? "region" : "group"} ${group}`,
    );
    return "done" in outcome && endsHistory(asked, range) ? { ...outcome, note: erasureNote } : outcome;
  };
}

/** Null unless a move that the command waits for has failed, and been cleaned up. `awaited`: sentences of `asked`. */
export function moveFailed(
  now: ClusterConfig,
  asked: ClusterConfig,
  awaited: readonly string[],
): Outcome | null {
  const failure = now.failedMoves?.find(({ kind, number, job }) => {
    const own = asked.moveJobs?.find((one) => one.number === job);
    if (own !== undefined && awaited.includes(own.description)) {
      return !now.moves?.some((move) => move.job === job && isPending(move));
    }
    const [before, left] = [asked, now].map(({ moves, logMoves }) =>
      (kind === "keys" ? moves : logMoves)?.find((move) => move.number === number)
    );
    return before?.state === "moving" && awaited.includes(before.description) && !(left && isPending(left));
  });
  return failure === undefined ? null : { failed: failure.message };
}

/** `jobs`: those to the group before the command. */
export function movesCancelled(group: string, isOwn: IsOwn, jobs: readonly MoveJobStatus[]): Judge {
  return (now, asked) => {
    const ended = jobs.filter((job) => !asked.moveJobs?.some(({ number }) => number === job.number));
    const whole = ended.filter(({ number, ranges }) =>
      ranges > 1 || !asked.moves?.some(({ job }) => job === number)
    );
    const own = (asked.moves ?? []).filter((move) =>
      isOwn(move, asked) && !whole.some(({ number }) => number === move.job)
    );
    const lines = own.map((move) => {
      const [lost] = now.moves?.find(({ number }) => number === move.number)?.blockedBy ?? [];
      const rest = lost === undefined ? "" : `; the cleanup follows when group ${lost} has a quorum again`;
      return `Cancelled the move: ${rangeText(move)} stay in group ${move.source}${rest}`;
    });
    for (const job of whole) {
      lines.push(
        `Cancelled the move of ${
          rangeText(job)
        }. The ranges that had finished copying stay in group ${job.target}`,
      );
    }
    return {
      done: lines.join("\n") ||
        `None of these keys are moving to group ${group}; carillon keys ls shows where they are`,
    };
  };
}

export function keysSplit(key: string, group: string): Judge {
  return (now, asked) => {
    const first = { from: key, to: `${key}\0` };
    const ranges = asked.groups.filter(({ name }) => !targetsCalled(asked, group).includes(name)).flatMap((
      { keys },
    ) => keys);
    const to = ranges.find((range) => contains(range, first))?.to;
    const moved = to === undefined ? first : { from: key, to };
    return owning(now, moved, group, `The range from ${quote(key)} now belongs to group ${group}`);
  };
}

export function keysMerged(key: string): Judge {
  const isSplit = ({ groups }: ClusterConfig): boolean =>
    groups.some(({ keys }) => keys.some(({ from }) => from === key) && keys.every(({ to }) => to !== key));
  return (now, asked) => {
    if (isSplit(now)) return overwritten("these keys", "keys");
    return {
      done: isSplit(asked)
        ? `Merged the ranges before and after ${quote(key)}`
        : `No range begins at ${quote(key)}; carillon keys ls lists the ranges`,
    };
  };
}

function owning(now: ClusterConfig, range: KeyRange, group: string, done: string): Outcome {
  const targets = targetsCalled(now, group);
  const keys = now.groups.filter(({ name }) => targets.includes(name)).flatMap(({ keys }) => keys);
  return covers(normalized(keys), range) ? { done } : overwritten("these keys", "keys");
}

export function overwritten(what: string, list: "nodes" | "regions" | "groups" | "keys"): Outcome {
  return {
    failed:
      `The change was committed, but another command has changed ${what} since; carillon ${list} ls shows the result`,
  };
}

function nodeIn({ nodes }: ClusterConfig, name: string): ClusterConfig["nodes"][number] | undefined {
  return nodes.find((node) => node.name === name);
}

function groupIn(config: ClusterConfig, name: string): Group | undefined {
  return config.groups.find((group) => group.name === groupCalled(config, name));
}
