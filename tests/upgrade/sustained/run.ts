/** Runs a release's programs and scripts on one node with two groups and a small budget, whose directory that release has created. */
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { open } from "../../../mod.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { holdFile } from "../../harness/held.ts";
import { OlderRelease } from "../../harness/older_release.ts";
import { type RunOptions, runProgram } from "../../harness/program.ts";
import { freePorts, RealNode } from "../../harness/real_cluster.ts";
import { current, peerReleases } from "../kit.ts";
import type { Application } from "./application.ts";
import { type Outcomes, outcomesOf } from "./outcomes.ts";
import { programs } from "./programs.ts";
import { scripts, type Site } from "./scripts.ts";

export interface Subject {
  readonly version: keyof typeof programs;
  readonly commit: string;
  readonly level: number;
  readonly flavour: "client" | "embedded";
}

export const subjects: readonly Subject[] = peerReleases.flatMap((release) =>
  (["client", "embedded"] as const).map((flavour) => ({ ...release, flavour }))
);

export const phases = ["held", "finished"] as const;
export type Phase = typeof phases[number];

const memoryMb = 256;

/** The names of its outcomes. */
export function namesOf({ version, flavour }: Subject): string[] {
  return Object.keys({ ...programs[version], ...flavour === "client" && scripts[version] });
}

/** On its `own` release, both phases do the same work without an upgrade. */
export async function run(
  subject: Subject,
  { on, isExhaustive }: { readonly on: "own" | "current"; readonly isExhaustive: boolean },
): Promise<ReadonlyMap<Phase, Outcomes>> {
  await using older = await OlderRelease.of(subject.commit);
  const { open: openOlder } = await older.library();
  const olderPath = join(older.directory, "mod.ts");
  const host = on === "own"
    ? { open: openOlder, library: olderPath, command: older.command, level: subject.level }
    : { open, library: join(import.meta.dir, "../../../mod.ts"), command: current, level: currentLevel };
  const newPath = (): string => join(older.directory, crypto.randomUUID());
  const data = newPath();
  {
    await using first = await openOlder({ data, self: "a", http: false });
    await first.admin.addGroup("other", { acceptors: ["a"] });
    await first.place("index/", "other");
  }
  if (on === "current") await succeed(["upgrade", "hold", data], { command: current });

  await using node = subject.flavour === "client" ? await startNode(data, host.command) : null;
  await node?.ready();
  const outcomes = new Map<Phase, Outcomes>();
  for (const phase of phases) {
    const isHeld = phase === "held";
    const application: Application = {
      version: subject.version,
      library: node === null ? host.library : olderPath,
      target: node?.url ?? { data, self: "a", memoryMb, http: false, readyWithinMs: 120_000 },
      prefix: `${phase}/`,
      level: isHeld ? subject.level : host.level,
      isHeld,
      isLong: isExhaustive,
    };
    const command = [process.execPath, join(import.meta.dir, "application.ts")];
    outcomes.set(phase, JSON.parse(await succeed([JSON.stringify(application)], { command })));
    if (node === null) continue;

    await using db = await host.open(node.url);
    const site: Site = {
      db,
      url: node.url,
      newPath,
      carillon: (url, args, input = "") =>
        succeed([...args, "--url", url], { command: older.command, input }),
      emptyNode() {
        const empty = newPath();
        mkdirSync(empty, { mode: 0o700 });
        if (isHeld) writeFileSync(join(empty, holdFile(subject.level)), "");
        return host.open({ data: empty, self: "a", http: { host: "127.0.0.1", port: 0 } });
      },
    };
    outcomes.set(phase, { ...outcomes.get(phase), ...await outcomesOf(scripts[subject.version], site) });
  }
  return outcomes;
}

async function startNode(data: string, command: readonly string[]): Promise<RealNode & AsyncDisposable> {
  const [port] = await freePorts(1);
  const node = new RealNode("a", [port!, 0], dirname(data), command);
  node.args = [
    ...`--node.name a --node.memoryMb ${memoryMb} --listen.http 127.0.0.1:${port}`.split(" "),
    "--node.data",
    data,
  ];
  node.start();
  return Object.assign(node, { [Symbol.asyncDispose]: () => node.kill() });
}

async function succeed(args: readonly string[], options: RunOptions): Promise<string> {
  const { code, stdout, stderr } = await runProgram(args, options);
  if (code !== 0) {
    throw new Error(`Cannot run "${args.slice(0, 2).join(" ")}": it exited with ${code}: ${stderr}`);
  }
  return stdout;
}
