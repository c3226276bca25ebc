/** The script that runs a command on a node, because a platform's network is often closed to the operator's machine. */
import { cliFile } from "./files.ts";
import type { Plan, Platform } from "./platform.ts";

export function cliScript(plan: Plan, platform: Platform): string {
  const { nodes } = plan;
  return `#!/bin/sh
# Runs a carillon command on a node, with the root token: sh ${cliFile} regions ls
# On another node than the first: VIA=${nodes.at(-1)!.name} sh ${cliFile} regions ls
set -eu
cd "$(dirname "$0")"
node=\${VIA:-${nodes[0]!.name}}

${platform.runOnNode!(plan)}
`;
}

/** Sets $words to the script's arguments, for a program that takes the command as one string. */
export const quoteWords: string = `words=
for word; do words="$words '$(printf '%s' "$word" | sed "s/'/'\\\\\\\\''/g")'"; done`;
