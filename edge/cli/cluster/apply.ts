/** carillon config apply: carries out what an edited file specifies, as the commands that an operator would type. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom, extended, partsOf, reworded } from "../../../core/reasons.ts";
import type { ClusterConfig } from "../../admin/api.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import type { Config } from "../../config.ts";
import { printable } from "../../util/escape.ts";
import { suggest } from "../../util/suggest.ts";
import { clientFlags, parseCommandLine, type Parsed } from "../arguments.ts";
import { Call, exits } from "../command.ts";
import { commands } from "../commands.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { loadAsNode } from "../deploy/cluster.ts";
import { agrees } from "../io/confirm.ts";
import { interruptible } from "../io/interruptible.ts";
import { Output } from "../io/output.ts";
import { type Edit, named } from "../layout/edits.ts";
import { type Plan, planOf } from "../layout/plan.ts";
import { sourcesOf } from "../node/settings.ts";
import { change, pendingButMoves } from "./cluster.ts";

type Words = readonly string[];

const unchanged = ". Nothing was changed";

export async function apply(call: Call): Promise<number> {
  const { output, environment } = call;
  const path = call.operands[0] ?? (environment.CARILLON_CONFIG || "carillon.toml");
  const sources = await sourcesOf(silent(call, { ...call, flags: new Map([["config", path]]) })).catch(
    (error: CarillonError) => {
      throw reworded(error, { next: "carillon config apply --help" });
    },
  );
  if (sources.file!.text.trim() === "") call.fail(`${path} is empty; begin with "carillon config export"`);
  const file = loadAsNode(sources.file!);
  const { config, plan } = await compare(call, path, file);
  const steps = plan.steps.flatMap(({ commands }) => commands);
  if (output.format === "text") await show(call, plan);
  await rehearse(call, steps);

  const isDry = call.on("dry-run");
  if (!isDry && steps.length > 0 && !call.on("yes")) await confirm(call, path, file, plan);
  const code = isDry ? exits.fine : await carryOut(call, steps, config);
  const isComplete = !isDry && code === exits.fine;
  if (output.format !== "text") await output.json({ file: path, ...documentOf(plan), complete: isComplete });
  else if (steps.length === 0 && code === exits.fine) {
    await output.line(
      plan.kept.length === 0 ? `The cluster matches ${path}` : `Nothing to apply from ${path}`,
    );
  } else if (isDry) await output.line("Dry run; nothing was changed.");
  else if (isComplete) await output.line(`Applied ${path}`);
  return code;
}

/** Throws if the file asks for what no command can do. */
async function compare(
  call: Call,
  path: string,
  file: Config,
): Promise<{ readonly config: ClusterConfig; readonly plan: Plan }> {
  const [config, { clusterId }] = await withNode(
    call,
    (node) => Promise.all([node.admin.config(timeoutOf(call)), node.status(timeoutOf(call))]),
  );
  const refuse = (text: string, advice: string, next: string = "carillon config export"): never => {
    throw errorFrom("check-failed", {
      action: `apply ${path}`,
      text,
      remark: `${unchanged}. ${advice}`,
      next,
    });
  };
  const sign = signOfOtherCluster(file, config, clusterId);
  if (sign !== null) {
    refuse(`it is the file of another cluster: ${sign}`, "Check --url, or edit this cluster's configuration");
  }
  const plan = planOf(file, config);
  const fixed = plan.refused.filter(({ obstacle }) => obstacle === "fixed");
  if (fixed.length > 0) {
    refuse(
      `a running cluster cannot change this: ${fixed.flatMap(valuesOf).join("; ")}`,
      "Put the cluster's values into the file",
    );
  }
  const node = file.topology.nodes.find(({ name }) => named(config.nodes, name) === undefined);
  if (node !== undefined) {
    const flags = (["region", "zone", "host", "link", "http"] as const)
      .flatMap((field) => node[field] === undefined ? [] : [`--${field}`, node[field]]);
    refuse(
      `the cluster has no node ${node.name}`,
      "If it was removed, delete it from the file. A new node first joins by invitation",
      lineOf(["nodes", "invite", node.name, ...flags]),
    );
  }
  const omitted = config.groups.map(({ name }) => name).filter((name) =>
    !file.topology.groups?.some((group) => group.name === name)
  );
  for (const [noun, verb, name] of plan.steps.flatMap(({ commands }) => commands)) {
    const meant = noun === "groups" && verb === "add" ? suggest(name!, omitted) : null;
    if (meant === null) continue;
    refuse(`it adds group "${name}", and lacks "${meant}"`, "Correct the name, or list both groups");
  }
  const move = plan.steps.find(({ commands }) => !["groups", "regions", "keys"].includes(commands[0]![0]!));
  if (move !== undefined && config.merge === "rr") {
    refuse(
      `keys cannot move with cluster.merge = "rr": ${valuesOf(move)}`,
      "Put the cluster's ranges into the file",
    );
  }
  return { config, plan };
}

/** Names and addresses may be the same in two clusters, so `cluster.id` is the only certain sign. */
function signOfOtherCluster(file: Config, config: ClusterConfig, id: string | undefined): string | null {
  const { clusterId, keys, topology: { cluster, nodes } } = file;
  if (clusterId !== undefined && id !== undefined && clusterId !== id) {
    return `its cluster.id is "${clusterId}", and this cluster's is "${id}"`;
  }
  if (cluster !== config.cluster) {
    return `its cluster.name is "${cluster}", and this cluster's is "${config.cluster}"`;
  }
  const isShared = config.nodes.some((member) =>
    member.link === (named(nodes, member.name)?.link ?? "") && named(nodes, member.name) ||
    member.keys.some((key) => keys.get(member.name)?.includes(key))
  );
  return isShared || clusterId !== undefined ? null : "none of its nodes has the address or key of a member";
}

async function show({ output }: Call, { steps, kept }: Plan): Promise<void> {
  const lines = [
    ...kept.flatMap((edit) => [
      ...valuesOf(edit).map((text) => `keep: ${text}`),
      `  because ${edit.reason}${edit.commands.map((words) => `. To change it: ${lineOf(words)}`).join("")}`,
    ]),
    ...steps.flatMap((edit) => [
      ...edit.differences.map(({ key, cluster, file }) => `change: ${key} from ${cluster} to ${file}`),
      ...edit.commands.map((words) => `  ${lineOf(words)}`),
    ]),
  ];
  for (const line of lines) await output.line(printable(line));
}

/** Lets the cluster refuse steps before the first has run. It cannot judge those that name what an earlier one adds. */
async function rehearse(call: Call, steps: readonly Words[]): Promise<void> {
  const added = new Set<string>();
  for (const words of steps) {
    const isAddition = words[1] === "add" && words[0] !== "global";
    if (isAddition || !words.some((word) => added.has(word))) {
      await run(call, words, ["--dry-run"]).catch(rethrown(unchanged));
    }
    if (isAddition) added.add(words[2]!);
  }
}

async function confirm(call: Call, path: string, file: Config, plan: Plan): Promise<void> {
  const target = ["url", "ca"].flatMap((name) =>
    call.text(name) === undefined ? [] : [`--${name}`, call.text(name)!]
  );
  const refuse = (text: string, ...flags: Words): never => {
    const next = lineOf(["config", "apply", path, ...target, ...flags]);
    throw errorFrom("check-failed", { action: `apply ${path}`, text, remark: unchanged, next });
  };
  if (!await interruptible(call, "asking", () => agrees(call), unchanged)) {
    refuse("the steps were not confirmed", "--yes");
  }
  const { plan: now } = await compare(call, path, file);
  if (JSON.stringify(now.steps) !== JSON.stringify(plan.steps)) refuse("the cluster has changed meanwhile");
}

async function carryOut(call: Call, steps: readonly Words[], config: ClusterConfig): Promise<number> {
  for (const [done, words] of steps.entries()) {
    const progress =
      `${done} of ${steps.length} steps are complete; repeat "carillon config apply" to continue`;
    await call.output.note(printable(`step ${done + 1} of ${steps.length}: ${lineOf(words)}`));
    const code = await run(call, words).catch(rethrown(`. ${progress}`));
    if (code === exits.fine) continue;
    await call.output.note(progress);
    return code;
  }
  // New roles are listed before they take effect, so the step of an interrupted run may leave no difference.
  if (pendingButMoves(config).length === 0) return exits.fine;
  const waiting = silent(call, { ...call, flags: new Map() });
  return await change(waiting, (admin) => admin.config(timeoutOf(call)), () => ({ done: "" }));
}

async function run(call: Call, words: Words, flags: Words = []): Promise<number> {
  const parsed = parseCommandLine(commands, [...words, ...flags]);
  return await parsed.command!.run(silent(call, parsed));
}

/** A call to the same node that prints its progress and warnings, but not its result. */
function silent(call: Call, { command, operands, flags }: Parsed): Call {
  const { environment, system } = call;
  const target = clientFlags.map(({ name }) => [name, call.text(name) ?? call.on(name)] as const);
  const output = new Output(
    "text",
    call.choice("color", ["auto", "always", "never"]) ?? "auto",
    environment,
    {
      ...system,
      write: (stream, data) => stream === "stdout" ? Promise.resolve() : system.write(stream, data),
    },
  );
  return new Call({
    command: command!,
    operands,
    flags: new Map([...flags, ...target]),
    output,
    environment,
    system,
  });
}

function rethrown(remark: string): (error: unknown) => never {
  return (error) => {
    // A refusal's own remark says already that nothing was changed.
    const isSaid = !(error instanceof CarillonError) || remark === unchanged && partsOf(error).remark;
    throw isSaid ? error : extended(error as CarillonError, { remark });
  };
}

function documentOf({ steps, kept }: Plan): object {
  const entryOf = ({ differences, commands }: Edit): object => ({
    differences: differences.map(({ key, file, cluster }) => ({ key, file, cluster })),
    commands: commands.map(lineOf),
  });
  return { steps: steps.map(entryOf), kept: kept.map((edit) => ({ ...entryOf(edit), reason: edit.reason })) };
}

function valuesOf({ differences }: Edit): string[] {
  return differences.map(({ key, file, cluster }) =>
    `${key} is ${cluster} in the cluster and ${file} in the file`
  );
}

function lineOf(words: Words): string {
  return `carillon ${words.map(quoted).join(" ")}`;
}
