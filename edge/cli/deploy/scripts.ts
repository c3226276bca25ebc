/** The scripts of a deployment directory. Each only calls `carillon rollout`. */
import { addScriptOf, cliFile } from "./files.ts";
import type { Plan } from "./platform.ts";

/** Contents by name. */
export function scriptsOf({ nodes }: Plan): Record<string, string> {
  const listed = nodes.flatMap(({ isInvited, region }) => isInvited ? [] : [region]);
  const added = new Set(nodes.flatMap(({ region }) => listed.includes(region) ? [] : [region!]));
  return {
    "up.sh": script("Installs or upgrades the nodes, without downtime: sh up.sh [NODE...]", "up", '"$@"'),
    [cliFile]: script(
      `Runs a command on a node, with the root token: [VIA=NODE] sh ${cliFile} nodes ls`,
      "run",
      '-- "$@"',
    ),
    ...Object.fromEntries([...added].map((region) => [
      addScriptOf(region),
      script(`Adds the region ${region}, without restarting a node.`, "add-region", `${region} "$@"`),
    ])),
  };
}

export function script(purpose: string, verb: string, words: string): string {
  return `#!/bin/sh
# ${purpose}
here=$(dirname "$0")
# The nodes' executable may be for another system, or of an earlier release.
for program in "$here/carillon" carillon; do
  if "$program" rollout ${verb} --help </dev/null >/dev/null 2>&1; then
    exec "$program" rollout ${verb} --dir "$here" ${words}
  fi
done
echo "Cannot find a carillon that has the command rollout, in $here or in PATH; run yours as: carillon rollout ${verb} --dir $here" >&2
exit 127
`;
}
