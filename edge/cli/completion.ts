/**
 * carillon completion: prints a shell completion script. The script calls this command again for each word to
 * complete, so it never gets out of date.
 */
import { printable } from "../util/escape.ts";
import { Call, exits } from "./command.ts";
import { commands } from "./commands.ts";
import { bash } from "./completion/bash.ts";
import { fish } from "./completion/fish.ts";
import { namesOf } from "./completion/names.ts";
import { fileExit, type Shell } from "./completion/shell.ts";
import { type Candidate, type Typed, typedOf, type Wanted, wantedAfter } from "./completion/wanted.ts";
import { zsh } from "./completion/zsh.ts";
import { withNode } from "./connect.ts";

const shells: ReadonlyMap<string, Shell> = new Map([["bash", bash], ["zsh", zsh], ["fish", fish]]);

export async function completion(call: Call): Promise<number> {
  const [name, ...given] = call.operands as [string, ...string[]];
  const shell = shells.get(name);
  if (shell === undefined) {
    call.fail(`the supported shells are ${[...shells.keys()].join(", ")}, not "${name}"`);
  }
  if (given.length === 0) {
    await call.output.bytes(new TextEncoder().encode(shell.script));
    return exits.fine;
  }
  const { words, write } = shell.read(given);
  const typed = typedOf(commands, words.slice(0, -1));
  const wanted = wantedAfter(commands, typed, words.at(-1)!);
  if (wanted.kind === "files") return fileExit;
  const candidates = wanted.kind === "words" ? wanted.candidates : await askNode(call, typed, wanted);
  // Each line is one candidate, so a candidate cannot contain a line break.
  const lines = candidates.filter(({ text }) => printable(text) === text).map(write);
  if (lines.length > 0) await call.output.line(lines.join("\n"));
  return exits.fine;
}

/** Queries the node that the unfinished line addresses. Errors yield no candidates, because they cannot be shown. */
async function askNode(
  { command, output, environment, system }: Call,
  { flags }: Typed,
  { kind, prefix, before }: Exclude<Wanted, { readonly kind: "words" | "files" }>,
): Promise<readonly Candidate[]> {
  try {
    const call = new Call({ command, operands: [], flags, output, environment, system });
    const names = await withNode(call, (carillon) => namesOf(carillon, kind, prefix));
    return names.map((name) => ({ text: before + name }));
  } catch {
    return [];
  }
}
