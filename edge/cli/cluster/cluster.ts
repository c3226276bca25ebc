/** carillon nodes … and carillon groups …: show and change the cluster's members and roles. */
import { CarillonError } from "../../../core/errors.ts";
import type { Admin, CarillonWithAdmin, ChangeOptions, ClusterConfig, GroupUpdate } from "../../admin/api.ts";
import { nodesCalled } from "../../cluster/document/selection.ts";
import { pendingMoves } from "../../cluster/status/move_status.ts";
import { sleep } from "../../util/timer.ts";
import { type Call, exits } from "../command.ts";
import { timeoutOf, wholeConfig, withFewRanges, withNode } from "../connect.ts";
import { adviceAt } from "../doctor/deployed.ts";
import { unmetPolicies } from "../doctor/regions.ts";
import { reportErasure } from "../data/erasure.ts";
import { interruptible } from "../io/interruptible.ts";
import {
  erasureNote,
  type GroupField,
  groupRemoved,
  groupSet,
  moveFailed,
  nodeRemoved,
  nodeReplaced,
  nodesText,
  type Outcome,
} from "./cluster_outcomes.ts";
import { warnOfShardRemoval } from "./shard_removal.ts";
import { placementColumns, reachability } from "./shards.ts";
import { survivalCell, survivalHeading, warnedFirst } from "./survival.ts";

/** The poll interval and the timeout while waiting for a change to complete. */
export const askMs = 300;
export const withinMs = 120_000;

export function nodes(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const config = await carillon.admin.config(timeoutOf(call));
    if (call.output.format !== "text") await call.output.json(config);
    else {
      // Scripts count columns, so only a terminal gets those that a cluster may not have.
      const more = call.output.human ? placementColumns(config, await reachability(call, config)) : [];
      await call.output.table(
        ["NODE", "REGION", "STATE", ...more.map(([heading]) => heading), "LINK", "HTTP"],
        config.nodes.map((node) => {
          const { name, region, state, link, http } = node;
          return [name, region, state, ...more.map(([, cellOf]) => cellOf(node)), link || null, http || null];
        }),
      );
      for (const sentence of config.pending) await call.output.note(`… ${sentence}`);
    }
    return exits.fine;
  });
}

export function groups(call: Call): Promise<number> {
  return withNode(call, async (carillon) => {
    const config = await carillon.admin.config(timeoutOf(call));
    const { groups, configurationGroup: own } = config;
    if (call.output.format !== "text") await call.output.json(config);
    else {
      // Scripts treat each row as a data group.
      const isRow = own !== undefined && call.output.human;
      await call.output.table(
        ["GROUP", "ACCEPTORS", "Q1", "Q2", "SHAPE", "LEARNERS", ...survivalHeading(call.output)],
        (isRow ? [...groups, own] : groups).map((
          { name, acceptors, learners, q1, q2, shape, survival },
        ) => [
          name,
          acceptors.join(" "),
          q1,
          q2,
          shape,
          whoOf(config, learners),
          ...survivalCell(call.output, survival),
        ]),
      );
      if (own !== undefined && !isRow) {
        await call.output.note(
          `The configuration group ${own.name} has the acceptors ${own.acceptors.join(" ")}`,
        );
      }
      for (const sentence of config.pending) await call.output.note(`… ${sentence}`);
    }
    return exits.fine;
  });
}

/** Returns the names, or one word if they are all nodes. */
function whoOf({ nodes }: ClusterConfig, names: readonly string[]): string {
  return nodes.every(({ name }) => names.includes(name)) ? "everybody" : names.join(" ");
}

export async function remove(call: Call): Promise<number> {
  const before = await configForNames(call);
  await warnOfAbsent(call, namedIn(call, before, ["host"]));
  return await change(
    call,
    warnedFirst(call, (admin, options) => admin.removeNode(call.operands.join(), options)),
    (now, asked) => {
      // The name of a node that has left never stands for a host.
      const removed = namedIn(call, asked, ["host"])
        .filter((name) => asked.nodes.some((node) => node.name === name && node.state === "leaving"));
      const done = removed.length > 0
        ? `Removed ${nodesText(removed)}`
        : `The cluster has no node ${call.operands.join(", ")}; it has ${
          now.nodes.map(({ name }) => name).join(", ")
        }`;
      return nodeRemoved(removed, done)(now, asked);
    },
  );
}

/** Warns of a name that a host has too. */
export async function configForNames(call: Call): Promise<ClusterConfig> {
  const config = await withFewRanges(call, ({ admin }) => admin.config(timeoutOf(call)));
  for (const { name, region } of config.nodes.filter(({ name }) => call.operands.includes(name))) {
    const others = config.nodes.filter((node) => node.region === region && node.host === name)
      .map((node) => node.name).filter((other) => !call.operands.includes(other));
    if (others.length === 0) continue;
    await call.output.note(
      `warning: this changes only the node ${name}. The host ${name} also has ${
        others.join(", ")
      }; for all of it, write host:${name}`,
    );
  }
  return config;
}

/** The nodes that the operands stand for. A cluster may list no hosts before its first change. */
export function namedIn(call: Call, { nodes }: ClusterConfig, domains?: readonly "host"[]): string[] {
  const named = call.operands.join().split(",").flatMap((name) => nodesCalled(nodes, name, domains));
  return [...new Set(named)].map(({ name }) => name);
}

/** An operator who removes a healthy node while another is down may have confused the two. */
async function warnOfAbsent(call: Call, named: readonly string[]): Promise<void> {
  const [config, status] = await withFewRanges(
    call,
    (node) =>
      Promise.all([node.admin.config(timeoutOf(call)), node.status(timeoutOf(call)).catch(() => null)]),
  );
  const members = config.nodes.filter(({ state }) => state !== "invited" && state !== "leaving").map((
    { name },
  ) => name);
  const down = members.filter((name) =>
    status?.nodes.find((node) => node.name === name)?.connected === false
  );
  const leaving = named.find((name) => members.includes(name) && !down.includes(name));
  if (leaving === undefined || down.every((name) => named.includes(name))) return;
  await call.output.note(
    `warning: ${leaving} is up, but ${
      down.join(", ")
    } cannot be reached. The removal of ${leaving} cannot be undone, ` +
      "and waits until all remaining acceptors of its groups are up",
  );
}

export async function replace(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  const by = call.text("by");
  if (by === undefined) call.fail("specify the replacement: --by NODE");
  await warnOfAbsent(call, [name]);
  return await change(
    call,
    warnedFirst(call, (admin, options) => admin.replaceNode(name, by, options)),
    nodeReplaced(name, by, `Replaced node ${name} with ${by}`),
  );
}

export function setGroup(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  const update: GroupUpdate = {
    acceptors: namesIn(call, "acceptors"),
    learners: namesIn(call, "learners"),
    q1: call.number("q1", { min: 1 }),
    q2: call.number("q2", { min: 1 }),
    shape: call.choice("shape", ["star", "ring"]),
  };
  const given = (Object.keys(update) as GroupField[]).filter((field) => update[field] !== undefined);
  if (given.length === 0) call.fail("specify what to change: --acceptors, --learners, --q1, --q2 or --shape");
  const judge = groupSet(name, given, `Updated group ${name}`);
  return change(call, warnedFirst(call, (admin, options) => admin.setGroup(name, update, options)), judge);
}

export function addGroup(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  if (call.text("spans") !== undefined) {
    call.fail(
      "a group that spans others cannot be added while the cluster runs, because their replicas would all have to start " +
        "receiving it at the same position; list it in the configuration file before the first start",
    );
  }
  const acceptors = namesIn(call, "acceptors");
  if (acceptors === undefined) call.fail("specify its acceptors: --acceptors NODE,…");
  return change(
    call,
    (admin, options) => admin.addGroup(name, { acceptors, learners: namesIn(call, "learners") }, options),
    groupSet(
      name,
      ["acceptors", "learners"],
      `Added group ${name}; to assign keys to it, see: carillon keys move --help`,
    ),
  );
}

export async function removeGroup(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  const { groups } = await withNode(call, (carillon) => carillon.admin.config(timeoutOf(call)));
  const names = groups.map((group) => group.name);
  const done = names.includes(name)
    ? `Removed group ${name}`
    : `The cluster has no group ${name}; it has ${names.join(", ")}`;
  return await change(call, async (admin, options) => {
    const config = await admin.removeGroup(name, options);
    // The group stays in the configuration until the nodes have acknowledged its removal.
    return options.dryRun ? { ...config, groups: config.groups.filter((one) => one.name !== name) } : config;
  }, groupRemoved(name, done));
}

export type Submit = (admin: Admin, options: ChangeOptions) => Promise<ClusterConfig>;

/**
 * Submits a change, waits until it is complete, and lets `judge` check the result. The change continues if the
 * command is interrupted. `awaited`: the sentences of `pending` that the command waits for.
 */
export function change(
  call: Call,
  submit: Submit,
  judge: (now: ClusterConfig, asked: ClusterConfig) => Outcome | Promise<Outcome>,
  show: (call: Call, config: ClusterConfig) => Promise<void> = showRoles,
  awaited: (now: ClusterConfig, asked: ClusterConfig) => readonly string[] = pendingButMoves,
): Promise<number> {
  return withNode(call, async (carillon) => {
    const { output } = call;
    const before = await carillon.admin.config(timeoutOf(call));
    let config = await submit(carillon.admin, { ...timeoutOf(call), dryRun: call.on("dry-run") });
    await warnOfShardRemoval(call, config, before);
    if (call.on("dry-run")) {
      if (output.format !== "text") await output.json(config);
      else {
        await output.line("Dry run; nothing was changed.");
        await show(call, config);
      }
      await warnOfPolicies(call, config, before);
      return exits.fine;
    }
    let end = call.clock.mono() + withinMs;
    const asked = config;
    const failure = (): Outcome | null => moveFailed(config, asked, awaited(asked, asked));
    // The node that responds next may not have seen the change yet.
    const isUnderWay = (): boolean =>
      config.version < asked.version || awaited(config, asked).length > 0 && failure() === null;
    const wait = async ({ admin }: CarillonWithAdmin): Promise<void> => {
      for (let told = ""; isUnderWay() && (call.on("wait") || call.clock.mono() < end);) {
        const open = awaited(config, asked);
        const state = open.join("; ") || told;
        if (state !== told && output.format === "text") await output.note(`… ${state}`);
        // A job of many ranges may take longer, as long as it advances.
        if (state !== told && config.moveJobs?.some(({ description }) => open.includes(description))) {
          end = call.clock.mono() + withinMs;
        }
        told = state;
        await sleep(call.clock, askMs);
        config = await admin.config(timeoutOf(call)).catch(() => askOthers(call, config));
      }
      config = await wholeConfig(call, carillon.admin, config).catch(() => askOthers(call, config));
    };
    await interruptible(
      call,
      "waiting",
      () => withFewRanges(call, wait),
      ". The change is committed, and continues in the background",
      "carillon nodes ls",
    );
    if (output.format !== "text") {
      await output.json({ ...config, ...asked.erasure && { erasure: asked.erasure } });
    }
    await warnOfPolicies(call, config, before);
    if (isUnderWay()) {
      await output.note(
        `The change is committed, but not complete after ${
          withinMs / 1_000
        } s. It continues in the background; ` +
          "carillon nodes ls shows its progress",
      );
      return exits.unavailable;
    }
    const outcome = failure() ?? await judge(config, asked);
    if ("failed" in outcome) {
      await output.note(`${output.paint("red", "✗", "stderr")} ${outcome.failed}`);
      return exits.precondition;
    }
    if (output.format === "text") await output.line(outcome.done);
    if (outcome.note !== undefined) await output.note(outcome.note);
    if (outcome.note === erasureNote || call.on("wait")) await reportErasure(call, carillon, asked.erasure);
    return exits.fine;
  });
}

/** Reports the policies that do not hold; with `before`, only what has changed since. */
export async function warnOfPolicies(
  call: Call,
  config: ClusterConfig,
  before?: ClusterConfig,
): Promise<void> {
  const { output } = call;
  const known = before === undefined ? [] : unmetPolicies(before);
  for (const { what, text, remedy } of unmetPolicies(config)) {
    if (known.some((one) => one.what === what && one.text === text)) continue;
    const advice = remedy && await adviceAt(call, remedy);
    await output.note(`${output.paint("yellow", "!", "stderr")} ${what} ${text}\n  → ${advice}`);
  }
}

export function warnOfHistory({ output }: Call): Promise<void> {
  const text =
    "This move ends the history of the keys: reads with --at and kv revert will not reach before it";
  return output.note(`${output.paint("yellow", "!", "stderr")} ${text}`);
}

/** A move may be stuck for as long as a region is down. */
export function pendingButMoves(config: ClusterConfig): readonly string[] {
  return config.pendingReasons.filter(({ kind }) => kind !== "move" && kind !== "shard-stuck").map((
    { text },
  ) => text);
}

/** What is pending, but of the moves only those from and to these groups. */
export function pendingWithMoves(config: ClusterConfig, groups: readonly string[]): readonly string[] {
  const isOwn = (move: { readonly source?: string; readonly target: string }): boolean =>
    groups.some((group) => move.source === group || move.target === group);
  const own = pendingMoves({
    moves: config.moves?.filter(isOwn) ?? [],
    logMoves: config.logMoves?.filter(isOwn) ?? [],
    moveJobs: config.moveJobs?.filter(isOwn) ?? [],
  });
  return [...new Set([...pendingButMoves(config), ...own])];
}

/** The node that received the change may be the one that leaves. */
async function askOthers(call: Call, { nodes }: ClusterConfig): Promise<ClusterConfig> {
  const others = nodes.flatMap(({ http, state }) =>
    http === "" || state === "leaving" || state === "invited" ? [] : [http]
  );
  try {
    return await withNode(
      call,
      (carillon) => carillon.admin.config(timeoutOf(call)),
      others.length === 0 ? undefined : others,
    );
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    throw new CarillonError(
      error.code,
      `${error.message}. The change is committed, and may be complete or still in progress; carillon nodes ls shows which`,
      { outcome: "unknown", cause: error },
    );
  }
}

async function showRoles({ output }: Call, config: ClusterConfig): Promise<void> {
  const { nodes, groups } = config;
  await output.table(["NODE", "STATE"], nodes.map(({ name, state }) => [name, state]));
  await output.table(
    ["GROUP", "ACCEPTORS", "LEARNERS"],
    groups.map(({ name, acceptors, learners }) => [name, acceptors.join(" "), whoOf(config, learners)]),
  );
}

/** The node names in a flag, separated by commas. */
function namesIn(call: Call, flag: string): readonly string[] | undefined {
  return call.text(flag)?.split(",").map((name) => name.trim());
}
