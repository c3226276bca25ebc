/** carillon status: shows the health of the cluster, the role of each node, and what is stalled. */
import { stateTexts } from "../../../services/call/memory/key_space.ts";
import { fullestKind, kindsText } from "../../health/memory_text.ts";
import type { ClusterStatus, GroupStatus } from "../../../services/api.ts";
import { describeHold } from "../../../services/call/levels/upgraded.ts";
import type { UnmetList } from "../../admin/api.ts";
import { blockedIn, describeBlocked } from "../../health/blocked_text.ts";
import { count, span } from "../../util/units.ts";
import { countOf } from "../../cluster/document/range_lists.ts";
import { keysText } from "../../cluster/regions/text.ts";
import { type Call, exits } from "../command.ts";
import { peerUrl, timeoutOf, withFewRanges, withNode } from "../connect.ts";
import { folded, goalText, unmetAt } from "../unmet.ts";
import { survivalCell, survivalHeading } from "./survival.ts";

/** Timeout for each of the other nodes, so that an unresponsive one does not delay the output. */
const othersMs = 1_000;
/** More would not fit into a line. */
const rangesListedMax = 10;

export function status(call: Call): Promise<number> {
  // Scripts get all key ranges.
  return (call.output.human || call.on("quiet") ? withFewRanges : withNode)(call, async (carillon) => {
    const seen = await carillon.status(timeoutOf(call));
    const well = seen.notReady.length === 0 && seen.nodes.every(({ connected }) => connected);
    const code = well ? exits.fine : exits.unavailable;
    if (call.on("quiet")) return code;
    if (call.output.format !== "text") await call.output.json(seen);
    else {
      const asking = call.output.human ? unmetAt(carillon.admin) : null;
      await show(call, seen, ...await Promise.all([others(call, seen), asking]));
    }
    return code;
  });
}

/** Returns each node's own status, by name. Nodes that do not respond are omitted. */
async function others(call: Call, seen: ClusterStatus): Promise<ReadonlyMap<string, ClusterStatus>> {
  const statuses = new Map([[seen.node, seen]]);
  await Promise.all(
    seen.nodes.filter(({ name, http, connected }) => name !== seen.node && http !== "" && connected).map(
      async ({ name, http }) => {
        const url = await peerUrl(call, http, othersMs);
        const own = await withFewRanges(call, (node) => node.status({ timeoutMs: othersMs }), [url]).catch(
          () => null,
        );
        if (own?.node === name) statuses.set(name, own);
      },
    ),
  );
  return statuses;
}

async function show(
  { output }: Call,
  seen: ClusterStatus,
  statuses: ReadonlyMap<string, ClusterStatus>,
  goals: UnmetList | null,
): Promise<void> {
  const away = seen.nodes.filter(({ connected }) => !connected);
  const health = seen.notReady.length > 0
    ? output.paint("red", "not ready")
    : away.length > 0
    ? output.paint("yellow", "ready, but nodes are missing")
    : output.paint("green", "ready");
  const regions = new Set(seen.nodes.map((node) => node.region)).size;
  const nodes = away.length === 0
    ? count(seen.nodes.length, "node")
    : `${seen.nodes.length - away.length} of ${count(seen.nodes.length, "node")}`;
  await output.line(
    [
      `${output.paint("bold", seen.cluster)}  ${health}`,
      `${nodes} in ${count(regions, "region")}`,
      `merge ${seen.merge}`,
      `durability ${seen.durability === "sync" ? seen.durability : output.paint("red", seen.durability)}`,
      `position ${seen.position}`,
      `asked ${seen.node}`,
    ].join(" · "),
  );
  for (const reason of seen.notReady) await output.line(`  ${output.paint("red", "✗")} ${reason}`);
  for (const { name, refusal } of away) {
    const why = refusal ?? `${seen.node} has no connection to node ${name}: is it running?`;
    await output.line(`  ${output.paint("red", "✗")} ${why}`);
  }
  for (const { name, coordinator } of seen.groups) {
    const isReported = seen.notReadyReasons.some(({ kind, subject }) =>
      subject === name &&
      ["no-coordinator", "lagging", "unconfirmed", "regaining-vote", "lost-promises"].includes(kind)
    );
    if (coordinator === null && !isReported) {
      await output.line(
        `  ${
          output.paint("yellow", "!")
        } group ${name} has no coordinator: requests for its keys and logs fail`,
      );
    }
  }
  const held = [...statuses.values()].find(({ heldLevel }) => heldLevel !== undefined)?.heldLevel;
  const unmet = goals === null
    ? held === undefined ? [] : [describeHold(held)]
    : folded(goals.unmet).map(goalText);
  for (const line of unmet) await output.line(`  ${output.paint("yellow", "!")} ${line}`);
  const own = seen.configurationGroup;
  if (own?.coordinator === null) {
    const what = `the configuration group ${own.name} has no coordinator: the cluster cannot be changed`;
    await output.line(`  ${output.paint("yellow", "!")} ${what}`);
  }
  for (const blocked of blockedIn(statuses.values())) {
    await output.line(`  ${output.paint("yellow", "!")} ${describeBlocked(blocked)}`);
  }
  for (const [node, { memory }] of statuses) {
    if (memory?.refusesKeys !== true) continue;
    const what = `${
      stateTexts[fullestKind(memory)].name
    } of ${node} is full: new keys are refused; see carillon doctor`;
    await output.line(`  ${output.paint("yellow", "!")} ${what}`);
  }
  for (const [node, { history = [] }] of statuses) {
    if (!history.some(({ cutShortBy }) => cutShortBy !== undefined)) continue;
    await output.line(`  ${output.paint("yellow", "!")} ${node} drops history early; see carillon doctor`);
  }
  for (const [node, { waits, groups }] of statuses) {
    for (const { groups: merged, on, forMs } of waits) {
      const why = groups.find(({ name }) => name === on)?.coordinator === null
        ? ", which has no coordinator"
        : "";
      const what = `at ${node}, deliveries of ${merged.join(" and ")} have waited ${
        span(forMs)
      } for group ${on}${why}`;
      await output.line(`  ${output.paint("yellow", "!")} ${what}`);
    }
  }
  await output.line();
  await output.table(
    ["NODE", "REGION", "ROLES", "HTTP", "GROUPS", "RTT", "LAG", "DISK", "UP", "MEMORY"],
    seen.nodes.map((node) => {
      const own = statuses.get(node.name);
      return [
        node.name,
        node.region,
        rolesOf(node.name, seen.groups),
        node.http === "" ? null : node.http,
        seen.groups.filter(({ acceptors }) => acceptors.includes(node.name)).map(({ name }) => name).join(
          ",",
        ) || null,
        node.name === seen.node
          ? "(this)"
          : !node.connected
          ? "cut off"
          : node.rttMs === null
          ? null
          : `${node.rttMs.toFixed(1)} ms`,
        own === undefined ? null : lagOf(own),
        own === undefined ? null : mebibytes(own.journalBytes),
        own === undefined ? null : span(own.upMs),
        own?.memory === undefined
          ? null
          : `${mebibytes(own.memory.residentBytes)} of ${mebibytes(own.memory.budgetBytes)}`,
      ];
    }),
  );
  await output.line();
  await output.table(
    ["GROUP", "SHAPE", "MEMBERS", "COORD", "DECIDED", "LAG", "KEYS", ...survivalHeading(output)],
    [...seen.groups, ...own === undefined ? [] : [own]].map((group) => [
      group.name,
      group.shape,
      group.acceptors.join(" "),
      group.coordinator ?? "nobody",
      decidedOf(group, statuses.values()),
      group.lag,
      group === own ? "(configuration)" : keysOf(group, output.human),
      ...survivalCell(output, group.survival),
    ]),
  );
  if (!output.human) return;
  const reaches = seen.groups.flatMap(({ name }) => reachOf(name, statuses.values()) ?? []);
  if (reaches.length > 0) await output.line(`\nHistory: ${reaches.join(", ")}`);
  for (const [node, { memory }] of statuses) {
    const kinds = memory?.stateBytes && kindsText(memory.stateBytes);
    if (kinds) await output.line(`Memory of ${node}: ${kinds}`);
  }
}

/** The shortest history among the group's replicas, since any of them may serve a call. */
function reachOf(group: string, statuses: Iterable<ClusterStatus>): string | null {
  const all = [...statuses].flatMap(({ history = [] }) => history.filter((one) => one.group === group));
  if (all.length === 0) return null;
  const reachMs = Math.min(...all.map(({ reachMs }) => reachMs ?? Infinity));
  const oldest = all.map(({ oldest }) => oldest).sort().at(-1)!;
  const reach = reachMs < Infinity ? span(reachMs) : /^0+$/.test(oldest) ? "complete" : `from ${oldest}`;
  const hasMoved = all.some(({ movedIn }) => movedIn !== undefined);
  return `${group} ${reach}${hasMoved ? " (moved keys only since their move)" : ""}`;
}

/** Only the nodes that have a role in a group know how much it has decided. */
function decidedOf({ name, decided }: GroupStatus, statuses: Iterable<ClusterStatus>): number {
  if (decided > 0) return decided;
  return Math.max(
    0,
    ...Array.from(statuses, ({ groups }) => groups.find((one) => one.name === name)?.decided ?? 0),
  );
}

/** Returns the groups that the node coordinates or, if none, whether it is an acceptor or a learner. */
function rolesOf(node: string, groups: readonly GroupStatus[]): string {
  const coordinated = groups.filter(({ coordinator }) => coordinator === node).map(({ name }) => name);
  if (coordinated.length > 0) return `coordinator(${coordinated.join(",")})`;
  return groups.some(({ acceptors }) => acceptors.includes(node)) ? "acceptor" : "learner";
}

/** Formats the node's largest lag over all groups, in undelivered entries and in time. */
function lagOf({ groups }: ClusterStatus): string {
  const entries = Math.max(0, ...groups.map(({ lag }) => lag));
  if (entries === 0) return "0";
  const oldest = Math.max(0, ...groups.map(({ lagMs }) => lagMs ?? 0));
  return `${entries} (${span(oldest)})`;
}

function mebibytes(bytes: number): string {
  return bytes < 2 ** 30 ? `${Math.ceil(bytes / 2 ** 20)} MiB` : `${(bytes / 2 ** 30).toFixed(1)} GiB`;
}

/** The keys that the group owns, or the groups that it spans. */
function keysOf(group: Pick<GroupStatus, "keys" | "rangeCount" | "spans">, isBrief: boolean): string | null {
  if (group.spans.length > 0) return `spans ${group.spans.join(" ")}`;
  if (group.keys.length === 0) return null;
  if (isBrief && countOf(group) > rangesListedMax) return keysText(group.keys, countOf(group));
  return group.keys.map(({ from, to }) => from === "" && to === null ? "all" : `${from}…${to ?? ""}`).join(
    " ",
  );
}
