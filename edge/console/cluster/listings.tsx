/** The tables of the cluster view, from the configuration and the state of its nodes. */
import type { JSX } from "preact";
import { normalized } from "../../../core/key_ranges.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import type { BalanceReport } from "../../cluster/regions/balance/report.ts";
import type { ClusterConfig, GroupConfig } from "../../cluster/document/config_view.ts";
import { prefixOf, prefixRange } from "../../cluster/document/prefixes.ts";
import { countOf, rangesShownMax, rangesWithin } from "../../cluster/document/range_lists.ts";
import {
  homeReplicas,
  isBalancing,
  regionOfGroup,
  shardNames,
  sparesOf,
} from "../../cluster/regions/owner.ts";
import { ownedText, readText, storedText, survivesNowText, writeText } from "../../cluster/regions/text.ts";
import { placeOf } from "../../util/places.ts";
import { isAlive } from "../api/cluster.ts";
import { holds, type Owner } from "../api/placement.ts";
import type { TableRow } from "../parts/table.tsx";
import type { Tab } from "../parts/tabs.tsx";

interface Row extends TableRow {
  /** The filter matches a part of one of these, or a key that the row `owns`. */
  readonly words: readonly string[];
  readonly owns?: (key: string) => boolean;
}

export interface Listing extends Tab {
  readonly hint: string;
  readonly headings: readonly string[];
  readonly rows: readonly Row[];
  /** For the title, if some rows are of another kind. */
  readonly count?: number;
  readonly note?: string;
  readonly isLoading?: boolean;
}

/** There may be too many ranges to make a row for each. */
interface RangeSearch {
  /** See `useOwners`. */
  readonly owners: readonly Owner[];
  readonly filter: string;
}

interface State {
  readonly config: ClusterConfig;
  /** With the configuration group. */
  readonly groups: readonly GroupConfig[];
  /** By group; null if it has none. Absent if the node does not report on the group. */
  readonly coordinators: ReadonlyMap<string, string | null>;
  readonly reachable: ReadonlySet<string>;
}

/** Longer lists are counted instead. */
const namesMax = 9;

export function listingsOf(
  config: ClusterConfig,
  status: ClusterStatus,
  search: RangeSearch,
  balance: readonly BalanceReport[] = [],
): Listing[] {
  const state: State = {
    config,
    groups: config.groups.concat(config.configurationGroup ?? []),
    coordinators: new Map(
      status.groups.concat(status.configurationGroup ?? []).map((group) => [
        group.name,
        isAlive(group, status.nodes) ? group.coordinator : null,
      ]),
    ),
    reachable: new Set(status.nodes.filter(({ connected }) => connected).map(({ name }) => name)),
  };
  return [regions(state), ...shards(state, balance), members(state), groups(state), ranges(state, search)];
}

function regions(state: State): Listing {
  const all = state.config.regions!;
  const rows = all.map((region): Row => {
    const { name, nodes, groups, policy } = region;
    const city = placeOf(name)?.city ?? "";
    const lost = groups.filter((group) => state.coordinators.get(group) === null);
    return {
      id: name,
      isBroken: lost.length > 0,
      words: [name, city, ...nodes, ...groups],
      cells: [
        <span key="name">
          {name} <small>{policy?.state === "leaving" ? "leaving" : city}</small>
        </span>,
        nodeNames(state, nodes),
        listed(groups, "groups"),
        ownedText(state.config, region, name),
        lost.length > 0 ? "unavailable: no coordinator" : writeText(region),
        lost.length > 0 ? null : readText(region, all.length),
        survivesNowText(region),
        storedText(region, all.length),
      ],
    };
  });
  const { global } = state.config;
  if (global !== undefined) {
    const isLost = state.coordinators.get(global.group) === null;
    rows.push({
      id: "+global",
      isBroken: isLost,
      words: ["global data", global.group],
      cells: [
        <span key="name">
          global data <small>{global.state === "leaving" ? "leaving" : ""}</small>
        </span>,
        "all",
        global.group,
        ownedText(state.config, global),
        isLost ? "unavailable: no coordinator" : writeText(global),
        isLost ? null : readText(global, all.length),
        survivesNowText(global),
        storedText(global, all.length),
      ],
    });
  }
  const headings = [
    "region",
    "nodes",
    "group",
    "owns",
    "a write takes",
    "a read takes",
    "survives",
    "stored in",
  ];
  const note = "The times of writes and reads are estimates, from the round trips between nodes.";
  return {
    name: "regions",
    title: "Regions",
    hint: "region, node or group",
    headings,
    rows,
    count: all.length,
    note,
  };
}

/** None unless a region has shards. */
function shards(state: State, balance: readonly BalanceReport[]): Listing[] {
  const sharded = state.config.regions?.filter(({ policy }) => policy?.shards !== undefined) ?? [];
  const rows = sharded.flatMap((region): Row[] => {
    const { name, policy } = region;
    const report = balance.find((one) => one.region === name);
    const own = shardNames(region).map((shard): Row => {
      const nodes = homeReplicas(state.config, region, shard);
      const { cpu, index, disk } = report?.shards.find(({ group }) => group === shard) ?? {};
      return {
        id: shard,
        isBroken: state.coordinators.get(shard) === null,
        words: [shard, name, ...nodes],
        cells: [
          shard === policy!.emptying ? `${shard}, emptying` : shard,
          name,
          nodeNames(state, nodes),
          ...[cpu, index, disk].map((share) => share === undefined ? null : `${Math.round(100 * share)} %`),
        ],
      };
    });
    const { spares, unreachable } = sparesOf(region, (node) => state.reachable.has(node));
    const rowOf = (title: string, nodes: readonly string[]): Row[] =>
      nodes.length === 0 ? [] : [{
        id: `+${name} ${title}`,
        words: [title, name, ...nodes],
        cells: [title, name, nodeNames(state, nodes), null, null, null],
      }];
    return [...own, ...rowOf("spares", spares), ...rowOf("none (unreachable)", unreachable)];
  });
  const balancing = sharded.filter((region) => isBalancing(state.config, region)).map(({ name }) => name);
  const stop = balancing.length === 0
    ? ""
    : ` To stop the balancer of ${balancing.join(" or ")}: carillon regions set REGION --balance off`;
  return rows.length === 0 ? [] : [{
    name: "shards",
    title: "Shards",
    hint: "shard, region or node",
    headings: ["shard", "region", "nodes", "CPU", "key index", "disk"],
    rows,
    count: sharded.flatMap(shardNames).length,
    note: `Each share is that of the shard's busiest node.${stop}`,
  }];
}

function members({ config, groups, coordinators, reachable }: State): Listing {
  const rows = config.nodes.map(({ name, region, zone, host, state, http, link }): Row => {
    const where = (test: (group: GroupConfig) => boolean): string[] =>
      groups.filter(test).map((group) => group.name);
    const votes = where(({ acceptors }) => acceptors.includes(name));
    const replicates = where((group) => config.groups.includes(group) && group.learners.includes(name));
    const isLost = state !== "invited" && !reachable.has(name);
    const isSpare = config.regions?.some(({ spareNodes }) => spareNodes?.includes(name));
    const text = [state, ...isLost ? ["unreachable"] : isSpare ? ["spare"] : []].join(", ");
    const location = [region, zone, host].filter(Boolean).join(" / ");
    return {
      id: name,
      isBroken: isLost,
      words: [name, location, text, ...votes, ...replicates],
      cells: [
        name,
        location,
        text,
        listed(where((group) => coordinators.get(group.name) === name), "groups"),
        listed(votes, "groups"),
        listed(replicates, "groups"),
        http || link,
      ],
    };
  });
  const headings = ["node", "region", "state", "coordinates", "votes in", "replicates", "address"];
  return { name: "members", title: "Members", hint: "node, region, state or group", headings, rows };
}

function groups(state: State): Listing {
  const { nodes, configurationGroup } = state.config;
  const rows = state.groups.map((group): Row => {
    const { name, acceptors, learners, q2, spans } = group;
    const coordinator = state.coordinators.get(name);
    const up = acceptors.filter((node) => state.reachable.has(node)).length;
    return {
      id: name,
      isBroken: coordinator === null,
      words: [name, ...acceptors, ...learners],
      cells: [
        name,
        coordinator === null ? "none" : coordinator,
        nodeNames(state, acceptors),
        `${up} up, ${q2} needed`,
        learners.length === nodes.length && nodes.length > 1 ? "all nodes" : nodeNames(state, learners),
        group === configurationGroup ? "the configuration" : ownedText(
          state.config,
          group,
          regionOfGroup(state.config, name)?.name,
        ) ?? (spans.length > 0 ? `spans ${spans.join(", ")}` : null),
      ],
    };
  });
  const headings = ["group", "coordinator", "acceptors", "write quorum", "replicas", "owns"];
  return { name: "groups", title: "Groups", hint: "group or node", headings, rows };
}

function ranges({ config, coordinators }: State, { owners, filter }: RangeSearch): Listing {
  const regionOf = new Map(config.nodes.map(({ name, region }) => [name, region]));
  const groups = config.groups.map((group) => ({
    ...group,
    keys: normalized(owners.find(({ name }) => name === group.name)?.keys ?? []),
  }));
  const { first: owned, count: matches } = rangesWithin(groups, prefixRange(filter), rangesShownMax);
  const rows = owned.map(({ group: { name, acceptors, learners }, range }): Row => {
    const moves = (config.moves ?? []).filter((move) =>
      move.state === "moving" && move.target !== name &&
      (holds(range, { key: move.from }) || holds(move, { key: range.from }))
    );
    const stored = new Set([...acceptors, ...learners].flatMap((node) => regionOf.get(node) ?? []));
    return {
      id: range.from,
      isBroken: coordinators.get(name) === null,
      words: [],
      owns: (key) => holds(range, { key }) || range.from.startsWith(key),
      cells: [
        <code key="range">{rangeText(range)}</code>,
        name,
        listed([...stored], "regions"),
        moves.map((move) => `${rangeText(move)} to ${move.target}`).join(", ") || null,
      ],
    };
  });
  const headings = ["keys", "group", "stored in", "moving"];
  return {
    name: "ranges",
    title: "Key ranges",
    hint: "key or prefix",
    headings,
    rows,
    count: config.groups.reduce((sum, group) => sum + countOf(group), 0),
    isLoading: owners.length === 0,
    ...matches > rows.length &&
      { note: `The first ${rows.length} of ${matches} ranges. Filter by key or prefix to see others.` },
  };
}

/** The end is exclusive. */
export function rangeText(range: KeyRange): string {
  const prefix = prefixOf(range);
  if (prefix !== null) return prefix === "" ? "all keys" : `${prefix}*`;
  const [from, to] = [JSON.stringify(range.from), JSON.stringify(range.to)];
  return range.from === ""
    ? `before ${to}`
    : range.to === null
    ? `from ${from}`
    : `from ${from}, before ${to}`;
}

function listed(names: readonly string[], noun: string): string | null {
  return names.length > namesMax ? `${names.length} ${noun}` : names.join(", ") || null;
}

/** Unreachable nodes are struck through. */
function nodeNames({ reachable }: State, names: readonly string[]): JSX.Element | string {
  const down = names.filter((name) => !reachable.has(name));
  if (names.length > namesMax) {
    return `${names.length} nodes${down.length > 0 ? `, ${down.length} unreachable` : ""}`;
  }
  return (
    <span class="names">
      {names.map((name) =>
        down.includes(name)
          ? <s key={name} class="broken" title="unreachable">{name}</s>
          : <span key={name}>{name}</span>
      )}
    </span>
  );
}
