/** carillon regions …: show and change where each region's data lives, and what it survives. */
import type { CarillonWithAdmin, ClusterConfig, GlobalConfig, RegionConfig } from "../../admin/api.ts";
import { prefixRange } from "../../cluster/document/prefixes.ts";
import { contains } from "../../cluster/document/ranges.ts";
import { shardNames, shardsText } from "../../cluster/regions/owner.ts";
import { defaultPrefix } from "../../cluster/document/policy.ts";
import {
  keysText,
  ownedText,
  readText,
  storedText,
  survivesNowText,
  survivesText,
  writeText,
} from "../../cluster/regions/text.ts";
import { sleep } from "../../util/timer.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, withFewRanges, withNode } from "../connect.ts";
import { interruptible } from "../io/interruptible.ts";
import { policyIn, shardingIn } from "../policy.ts";
import { askMs, change, pendingWithMoves, warnOfPolicies } from "./cluster.ts";
import { type Judge, overwritten } from "./cluster_outcomes.ts";
import { warnOfShardRemoval } from "./shard_removal.ts";
import { balanceOf, reachability, showShards } from "./shards.ts";
import { warnedFirst } from "./survival.ts";

type AskingJudge = (...configs: Parameters<Judge>) => Promise<ReturnType<Judge>>;

/** How long `regions add` waits for the invited nodes of its region. */
const joinMs = 60_000;

export function regions(call: Call): Promise<number> {
  return (call.output.human ? withFewRanges : withNode)(call, async (carillon) => {
    const config = await carillon.admin.config(timeoutOf(call));
    if (call.output.format !== "text") await call.output.json(config.regions);
    else {
      await showRegions(call, config);
      const reports = await balanceOf(call, carillon.admin, config);
      await showShards(call, config, reports, await reachability(call, config));
      await warnOfPolicies(call, config);
      await warnOfShardRemoval(call, config);
      for (const sentence of config.pending) await call.output.note(`… ${sentence}`);
    }
    return exits.fine;
  });
}

export async function addRegion(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  const region = {
    ...policyIn(call),
    ...shardingIn(call),
    prefix: call.text("prefix"),
    group: call.text("group"),
  };
  const prefix = region.prefix ?? defaultPrefix(name);
  await withNode(call, (carillon) => untilJoined(call, carillon, name));
  const judge: AskingJudge = async (now, asked) => {
    const owns = ({ keys }: RegionConfig): boolean =>
      keys.some((range) => contains(range, prefixRange(prefix)));
    const wasMoving = asked.moves?.some(({ from, state }) => from === prefix && state === "moving");
    const added = regionIn(now, name);
    return wasMoving && added !== undefined && !owns(added)
      ? overwritten("these keys", "keys")
      : await policyKept(call, name, "Added")(now, asked);
  };
  return await change(
    call,
    warnedFirst(call, (admin, options) => admin.addRegion(name, region, options)),
    judge,
    showRegions,
    withMoves(name),
  );
}

export function setRegion(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  const update = { ...policyIn(call), ...shardingIn(call) };
  if (Object.values(update).every((value) => value === undefined)) {
    call.fail(
      "specify what to change: --survive, --replicas, --local-reads, --shards, --spares, --together, --replace-after or --balance",
    );
  }
  return change(
    call,
    warnedFirst(call, (admin, options) => admin.setRegion(name, update, options)),
    policyKept(call, name, "Updated"),
    showRegions,
  );
}

export async function removeRegion(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  const removal = { to: call.text("to"), keepGroup: call.on("keep-group") || undefined };
  const before = await withNode(call, (carillon) => carillon.admin.config(timeoutOf(call)));
  const group = regionIn(before, name)?.policy?.group;
  const judge: Judge = (now) => {
    if (group === undefined) {
      return { done: `Region ${name} has no policy; carillon regions ls lists the regions` };
    }
    if (regionIn(now, name)?.policy) return overwritten(`region ${name} or its keys`, "regions");
    const kept = now.groups.find((one) => one.name === group);
    const stays = kept === undefined
      ? ""
      : `; its group ${group} stays, with the acceptors ${kept.acceptors.join(", ")}`;
    const others = shardNames(regionIn(before, name)!).slice(1).filter((shard) =>
      now.groups.some((one) => one.name === shard)
    );
    return {
      done: `Removed region ${name}${stays}${others.length === 0 ? "" : `; so do ${others.join(", ")}`}`,
    };
  };
  return await change(
    call,
    (admin, options) => admin.removeRegion(name, removal, options),
    judge,
    showRegions,
    withMoves(name),
  );
}

/** Lets the command directly follow the start of the region's nodes. If some are late, it continues with the others. */
async function untilJoined(call: Call, carillon: CarillonWithAdmin, name: string): Promise<void> {
  const { output } = call;
  const end = call.clock.mono() + joinMs;
  const wait = async (): Promise<void> => {
    for (let told = ""; call.clock.mono() < end;) {
      const [config, status] = await Promise.all([carillon.admin.config(), carillon.status()]);
      if (regionIn(config, name)?.policy) return;
      const late = config.nodes.filter((node) =>
        node.region === name && node.state !== "leaving" &&
        (node.state === "invited" || !status.nodes.some(({ id, connected }) => id === node.id && connected))
      ).map((node) => node.name).join(", ");
      if (late === "") return;
      if (late !== told && output.format === "text") {
        await output.note(`… waiting for ${late} to come online`);
      }
      told = late;
      await sleep(call.clock, askMs);
    }
  };
  await interruptible(call, "waiting", wait, ". Nothing was changed");
}

/** Waits for the moves from and to the region's groups, and for no others. */
function withMoves(name: string): (now: ClusterConfig, asked: ClusterConfig) => readonly string[] {
  return (now, asked) => {
    const region = regionIn(asked, name);
    return pendingWithMoves(now, region === undefined ? [] : shardNames(region));
  };
}

function policyKept(call: Call, name: string, verb: string): AskingJudge {
  return async (now, asked) => {
    const region = regionIn(now, name);
    if (!region?.policy || settingsOf(region) !== settingsOf(regionIn(asked, name))) {
      return overwritten(`region ${name}`, "regions");
    }
    const stuck = now.pendingReasons.find(({ kind, subject }) =>
      kind === "shard-stuck" && subject === region.policy!.emptying
    )?.text;
    if (stuck !== undefined) return { failed: `The policy is changed, but ${stuck}` };
    const { storedIn, localIn } = region;
    const isReachable = await reachability(call, now);
    return {
      done: `${verb} region ${name}: it owns ${ownedText(now, region, name) ?? "no keys"}, survives ${
        survivesText(region)
      }, and is stored in ${storedIn.join(", ")}${
        localIn === undefined ? "" : `; reads are local in ${localIn.join(", ")}`
      }${region.policy.shards === undefined ? "" : `; it has ${shardsText(region, isReachable)}`}`,
    };
  };
}

/** The cluster itself changes which shard is being emptied. */
function settingsOf(region: RegionConfig | undefined): string {
  return JSON.stringify({ ...region?.policy, emptying: undefined });
}

async function showRegions({ output }: Call, config: ClusterConfig): Promise<void> {
  const { regions = [], nodes, global } = config;
  type Cell = string | number | null;
  // Scripts count columns, so the newest is their last. They also keep the text for the keys.
  const ordered = <T>(before: readonly T[], read: T, after: readonly T[]): T[] =>
    output.human ? [...before, read, ...after] : [...before, ...after, read];
  const row = (first: readonly Cell[], placed: RegionConfig | GlobalConfig): Cell[] =>
    ordered([...first, writeText(placed)], readText(placed, regions.length), [
      (output.human ? survivesNowText : survivesText)(placed),
      storedText(placed, regions.length),
      output.human
        ? ownedText(config, placed, "home" in placed ? undefined : placed.name)
        : keysText(placed.keys),
    ]);
  const rows = regions.map((region) =>
    row([region.name, region.nodes.length, region.groups.join(" ") || null, policyText(region)], region)
  );
  // They also treat each row as a region.
  if (global !== undefined && output.human) {
    rows.push(
      row(
        ["(global)", nodes.length, global.group, global.state === "leaving" ? "leaving" : "global"],
        global,
      ),
    );
  }
  await output.table(
    ordered(["REGION", "NODES", "GROUP", "POLICY", "A WRITE TAKES"], "A READ TAKES", [
      "SURVIVES",
      "STORED IN",
      "KEYS",
    ]),
    rows,
  );
}

function policyText({ policy }: RegionConfig): string | null {
  if (policy === null) return null;
  return policy.state === "leaving" ? "leaving" : `${policy.survive}, ${[policy.replicas].flat().join(" ")}`;
}

function regionIn({ regions }: ClusterConfig, name: string): RegionConfig | undefined {
  return regions?.find((region) => region.name === name);
}
