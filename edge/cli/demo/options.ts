/** Reads the flags of `carillon demo`, and finds ports for its nodes and its page. */
import { parseDuration } from "../../../services/call/arguments/duration.ts";
import { variableOf } from "../../config/settings.ts";
import { freePorts, portIsFree } from "../../runtime/system.ts";
import { type Call, UsageError } from "../command.ts";
import { type DemoLayout, layOut, portsFrom } from "./layout.ts";

/** The port of the demo's page, counted from the first node's. */
const pageOffset = 9;
/** Each node is a process, so more regions get one node each unless the user asks for more. */
const defaultNodesMax = 9;

export interface DemoPlan {
  readonly layout: DemoLayout;
  readonly pagePort: number;
  readonly durability: string;
  /** Stop after this time. */
  readonly seconds: number | undefined;
}

/** Settings that differ between the demo's nodes, and the access token, which the demo's clients do not send. */
const ownSettings = ["node.name", "node.data", "node.region", "listen.http", "listen.link", "listen.token"];

/** Throws UsageError, also if a port is taken. */
export async function planOf(call: Call): Promise<DemoPlan> {
  const variable = ownSettings.map(variableOf).find((name) => call.environment[name] !== undefined);
  if (variable !== undefined) {
    call.fail(`${variable} is set, and would apply to every node; try: env -u ${variable} carillon demo`);
  }
  const regions = regionsOf(call);
  const nodesPerRegion = call.number("nodes-per-region", { min: 1, max: 3 }) ??
    (regions.length * 3 <= defaultNodesMax ? 3 : 1);
  const replicas = call.choice("replicas", ["all", "home"]);
  const durability = call.choice("durability", ["sync", "async", "memory"]) ?? "sync";
  const seconds = call.number("seconds", { min: 1 });
  const roundTrips = roundTripsOf(call, regions);
  const [pagePort, ...ports] = await choosePorts(call, regions.length, nodesPerRegion);
  return {
    layout: layOut({ regions, nodesPerRegion, replicas, ports, roundTrips }),
    pagePort: pagePort!,
    durability,
    seconds,
  };
}

function regionsOf(call: Call): string[] {
  const regions = (call.text("regions") ?? "fra,iad,sin").split(",").map((region) => region.trim());
  const wrong = regions.find((region) => !/^[a-z][a-z0-9]{0,15}$/.test(region));
  if (wrong !== undefined) {
    call.fail(
      `--regions must be names of at most 16 lower-case letters and digits, separated by commas, not "${wrong}"`,
    );
  }
  if (new Set(regions).size < regions.length) call.fail("--regions names a region twice");
  if (regions.length > 9) call.fail("--regions must not name more than 9 regions");
  return regions;
}

function roundTripsOf(call: Call, regions: readonly string[]): ReadonlyMap<string, number> {
  const roundTrips = new Map<string, number>();
  for (const text of call.all("delay")) {
    const match = /^(?:([a-z0-9]+)-([a-z0-9]+)|all)=(.+)$/.exec(text);
    const ms = parseDuration(match?.[3] ?? "", "ms");
    if (match === null || ms === null || ms > 5_000) {
      call.fail(`--delay must look like fra-iad=88 (round trip in ms) or all=0, not "${text}"`);
    }
    const pair = text.slice(0, text.indexOf("="));
    const stranger = [match[1], match[2]].find((region) => region !== undefined && !regions.includes(region));
    if (stranger !== undefined) {
      call.fail(`--delay names "${stranger}", which is not among the regions ${regions.join(", ")}`);
    }
    roundTrips.set(pair, ms);
  }
  return roundTrips;
}

/** The port of the page, then those of the nodes. */
async function choosePorts(call: Call, regions: number, nodesPerRegion: number): Promise<number[]> {
  const first = call.number("port", { max: 65_000 }) ?? 4_100;
  if (first === 0) return await freePorts(regions * nodesPerRegion * 2 + 1);
  const ports = [first + pageOffset, ...portsFrom(first, regions, nodesPerRegion)];
  const free = await Promise.all(ports.map(portIsFree));
  const taken = ports.find((_, index) => !free[index]);
  if (taken !== undefined) {
    throw new UsageError(
      `Cannot run "carillon demo": port ${taken} is taken; stop the node or demo that uses it, or choose other ports`,
      "carillon demo --port 0   (picks free ports)",
    );
  }
  return ports;
}
