/** Which guards a run draws from, and the sample that it draws. */
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { filesIn } from "../planted/tree.ts";
import { Prng } from "../sim/prng.ts";
import { type Guard, guardsIn, type Mutant, type Mutation, mutations } from "./guard.ts";

/** The console is tested as a generated bundle, which a mutation would not reach. */
const product = /^(core|services|edge)\/(?!console\/).*(?<!\.d)\.ts$/;

/** Each place is a folder, a file or `FILE:LINE`. Throws if one has no guard. */
export function guardsAt(checkout: string, places: readonly string[]): Guard[] {
  const paths = filesIn(checkout, "").sort();
  const guards = places.flatMap((place) => {
    const [, name, line] = /^(.*?)(?::(\d+))?$/.exec(place)!;
    const prefix = relative(checkout, resolve(checkout, name!));
    const all = read(checkout, paths.filter((path) => prefix === "" || `${path}/`.startsWith(`${prefix}/`)));
    if (all.length === 0) {
      throw new Error(`"${name}" is no file or folder with guards in core, services or edge`);
    }
    const found = all.filter((guard) => line === undefined || guard.line === Number(line));
    if (found.length > 0) return found;
    throw new Error(
      `no guard begins at ${place}. Use one of the lines ${all.map(({ line }) => line).join(", ")}`,
    );
  });
  return [...new Map(guards.map((guard) => [guard.key, guard])).values()];
}

/** The guards with a line that differs from the revision, committed or not. */
export function guardsChanged(checkout: string, revision: string): Guard[] {
  const git = (...args: string[]): string => {
    const { status, stdout, stderr, error } = spawnSync("git", [...args, "--", "core", "services", "edge"], {
      cwd: checkout,
      encoding: "utf8",
      maxBuffer: Infinity,
    });
    if (status === 0) return stdout;
    throw new Error(`git cannot compare with "${revision}": ${error?.message ?? stderr.split("\n")[0]}`);
  };
  const diff = git(
    "diff",
    "-U0",
    "-M",
    "--no-prefix",
    "--no-color",
    "--no-ext-diff",
    "--end-of-options",
    revision,
  );
  const edited = diff.split(/^\+\+\+ /m).slice(1).flatMap((part) => {
    const hunks = [...part.matchAll(/^@@ \S+ \+(\d+)(?:,(\d+))?/gm)];
    return read(checkout, part.split("\n", 1)).filter(({ line, finalLine }) =>
      hunks.some(([, first, count = "1"]) =>
        Number(first) <= finalLine && line < Number(first) + Number(count)
      )
    );
  });
  return [...edited, ...read(checkout, git("ls-files", "--others", "--exclude-standard").split("\n"))];
}

/** Every guard is equally likely. Unless `only` is given, the mutations alternate, so each gets a random half. */
export function draw(
  guards: readonly Guard[],
  { size, seed, only }: { readonly size: number; readonly seed: number; readonly only: Mutation | null },
): Mutant[] {
  return new Prng(seed).sample(guards, Math.min(size, guards.length))
    .map((guard, index) => ({ guard, mutation: only ?? mutations[index % mutations.length]! }));
}

function read(checkout: string, paths: readonly string[]): Guard[] {
  return paths.filter((path) => product.test(path))
    .flatMap((path) => guardsIn(path, readFileSync(join(checkout, path), "utf8")));
}
