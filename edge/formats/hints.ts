/**
 * The header `Carillon-Hints`, which tells a client the replicas of data that it has used at another node. It has one hint
 * for each group, in the form of a query, and commas between them.
 */
import type { KeyRange } from "../../services/machines/keys.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import { fromBase64Url, toBase64Url } from "../../services/memory/text.ts";

/** In a request, it asks for hints: `names`, or `urls` for the advertised URLs too. */
export const hintsHeader = "carillon-hints";
/** Followed by an id, it also asks for the coordinator. A client sends it with one in `loopWrites` successive writes. */
export const loopRequest = "loop=";
export const loopWrites = 8;
/** A proxy may have only 4 KiB for all headers of a response. */
export const hintsBytesMax = 2_048;

export interface Hint {
  readonly group: string;
  /** Of the configuration. */
  readonly version: number;
  /** The names of the group's replicas in the region of the node that gives the hint. */
  readonly nodes: readonly string[];
  /** Their advertised URLs, in the same order, or "". Empty unless the client has asked for them. */
  readonly urls: readonly string[];
  readonly ranges: readonly KeyRange[];
  readonly logs: readonly string[];
  /** Only in response to `loopRequest`, in a hint without ranges and logs. */
  readonly coordinator?: string;
  /** Only in response to a write for several groups, in such a hint: the other replicas, in order of preference. */
  readonly followers?: readonly string[];
}

/** The beginning of a hint. Any number of `rangeField` and `logField` follow it. */
export function groupFields({ group, version, nodes, urls }: Omit<Hint, "ranges" | "logs">): string {
  return `group=${encodeURIComponent(group)}&version=${version}` +
    nodes.map((name) => field("node", name)).join("") + urls.map((url) => field("url", url)).join("");
}

/** Two keys in base64url, with a dot between them. An empty end is no end. */
export function rangeField({ from, to }: KeyRange): string {
  return `&range=${toBase64Url(binaryBytes(from))}.${toBase64Url(binaryBytes(to ?? ""))}`;
}

export function logField(name: string): string {
  return field("log", name);
}

export function coordinatorField(name: string): string {
  return field("coordinator", name);
}

export function followerFields(names: readonly string[]): string {
  return names.map((name) => field("follower", name)).join("");
}

/** Leaves out whatever it cannot read, since a missing hint only costs a forward. */
export function parseHints(header: string): Hint[] {
  if (header.length > hintsBytesMax) return [];
  return header.split(",").flatMap((text) => {
    const fields = new URLSearchParams(text.trim());
    const [group, version] = [fields.get("group"), Number(fields.get("version"))];
    if (group === null || !Number.isSafeInteger(version)) return [];
    return {
      group,
      version,
      nodes: fields.getAll("node"),
      urls: fields.getAll("url"),
      ranges: fields.getAll("range").flatMap(parseRange),
      logs: fields.getAll("log"),
      ...fields.has("coordinator") && { coordinator: fields.get("coordinator")! },
      ...fields.has("follower") && { followers: fields.getAll("follower") },
    };
  });
}

function field(name: string, value: string): string {
  return `&${name}=${encodeURIComponent(value)}`;
}

function parseRange(text: string): KeyRange[] {
  const [start, end] = text.split(".").map(fromBase64Url);
  if (!start || !end) return [];
  const [from, to] = [binaryString(start), binaryString(end) || null];
  return to === null || from < to ? [{ from, to }] : [];
}
