/**
 * Finds out whether storing the file of an upgraded cluster would lose something. A node may have missed an edit, and nodes delete
 * the replicas that the stored configuration does not give them.
 */
import { CarillonError } from "../../../core/errors.ts";
import { hasGroup, metaId, type Topology } from "../../../core/topology.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Context } from "../../../services/call/context.ts";
import { occupiedCall } from "../../../services/move/keys/holdings.ts";
import { logHomes } from "../../../services/move/logs/selected_logs.ts";
import type { PeerReports } from "./peer_reports.ts";

export interface Circumstances {
  readonly context: Context;
  readonly reports: PeerReports;
  /** 0.5.0 has recorded the key ranges, and the file agrees with them. */
  readonly hasLayout: boolean;
  /** This node has no data. Its cluster may be new. */
  readonly isEmpty: boolean;
  /** An operator's change, which may replace a node, does not wait for the nodes that are down. */
  readonly isForOperator: boolean;
}

export interface Loss {
  readonly text: string;
  readonly advice: string;
}

const restore = "restore the files that the cluster has last run with, and restart the nodes";

export function outdated(lastRun: string): Loss {
  return {
    text: `the cluster has last run with ${lastRun}, so this node's configuration file is not used`,
    advice:
      `Give this node the file of the other nodes and restart it, or upgrade one of them. If you have edited all, ${restore}. ` +
      'Then change the cluster with "carillon config apply FILE"',
  };
}

/** Null if `topology` may be stored. */
export async function lossBy(
  topology: Topology,
  { context, reports, hasLayout, isEmpty, isForOperator }: Circumstances,
  options: CallOptions,
): Promise<Loss | null> {
  const { orderer } = context;
  const own = reports.own();
  const heard = orderer.heardNodes();
  // Links to other regions are opened on demand, so only a cluster from before 0.5.0 asks all nodes.
  const asked = topology.nodes.filter(({ id }) =>
    id !== orderer.self && (heard.includes(id) || own.file!.isUnrecorded && !isForOperator)
  );
  const answers = await Promise.all(asked.map(({ id }) => reports.of(id, [])));
  const all = [own, ...answers.filter((answer) => answer !== null)];
  const isUnrecorded = !hasLayout && all.some(({ file }) => file?.isUnrecorded);
  if (isEmpty && !hasLayout && !isUnrecorded) return null;
  for (const { file, reaches, groups } of all) {
    const node = (file?.nodes ?? reaches).find((name) => topology.nodes.every((one) => one.name !== name));
    if (node !== undefined) return outdated(`a node "${node}"`);
    const group = groups.find(({ id }) => id !== metaId && !hasGroup(topology, id));
    if (isUnrecorded && group !== undefined) return outdated(`a group with id ${group.id}`);
  }
  if (!hasLayout && !isUnrecorded) return null;
  const silent = topology.nodes.find(({ name }) => all.every(({ node }) => node !== name));
  if (isUnrecorded && !isForOperator && !isEmpty && silent !== undefined) {
    return {
      text: `node "${silent.name}" has yet to confirm the file`,
      advice: 'Start it. If it is lost, run "carillon nodes remove" or "carillon nodes replace"',
    };
  }
  const unread = isUnrecorded ? await unreadGroup(topology, context, options) : null;
  if (unread !== null) return unread;
  // The record of 0.5.0 omits a group without keys, which only the files of other nodes may have.
  const homes = await logHomes(context, { prefix: "" }, options);
  const lacking = homes.find((id) => !topology.groups.find((group) => group.id === id)?.learners.length);
  return lacking === undefined ? null : outdated(`logs in a group with id ${lacking}`);
}

/** A read shows that a replica which the file lists has the group's data. */
async function unreadGroup(
  { groups }: Topology,
  { peers }: Context,
  options: CallOptions,
): Promise<Loss | null> {
  for (const { id, name, learners, keys, spans } of groups) {
    if (spans.length > 0 || learners.length === 0 && keys.length === 0) continue;
    const what = (): string => `check the replicas of group "${name}"`;
    try {
      await peers.call(occupiedCall, [id], { group: id, args: [] }, { what, options });
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error;
      return {
        text: `no replica of group "${name}" has answered yet`,
        advice:
          `Start its nodes. If you have edited its learners, ${restore}. If its nodes are lost, run "carillon recover"`,
      };
    }
  }
  return null;
}
