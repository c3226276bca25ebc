/** The scripts of a deployment directory. Each only calls `carillon rollout`. */
import { version } from "../../version.ts";
import { addScriptOf, cliFile } from "./files.ts";
import type { Plan } from "./platform.ts";

/** Contents by name. */
export function scriptsOf({ nodes, image }: Pick<Plan, "nodes" | "image">): Record<string, string> {
  const first = image === null ? "" : preferPath;
  const listed = nodes.flatMap(({ isInvited, region = "local" }) => isInvited ? [] : [region]);
  const added = new Set(nodes.flatMap(({ region = "local" }) => listed.includes(region) ? [] : [region]));
  return {
    "up.sh": script(
      "Installs or upgrades the nodes, without downtime: sh up.sh [NODE...]",
      "up",
      '"$@"',
      first,
    ),
    [cliFile]: script(
      `Runs a command on a node, with the root token: [VIA=NODE] sh ${cliFile} nodes ls`,
      "run",
      '-- "$@"',
      first,
    ),
    ...Object.fromEntries([...added].map((region) => [
      addScriptOf(region),
      script(`Adds the region ${region}, without restarting a node.`, "add-region", `${region} "$@"`, first),
    ])),
  };
}

/** An earlier release's rollout would not know the image's command level, and so would not hold an upgrade. */
const preferPath =
  `  # The nodes run an image, so an executable in this directory may be left over from an earlier release.
  [ "$program" = carillon ] || [ "$(carillon --version 2>/dev/null </dev/null)" != ${version} ] || continue
`;

/** `first`: lines that run before each program is tried. */
export function script(purpose: string, verb: string, words: string, first: string = ""): string {
  return `#!/bin/sh
# ${purpose}
here=$(dirname "$0")
# The nodes' executable may be for another system, or of an earlier release.
for program in "$here/carillon" carillon; do
${first}  if "$program" rollout ${verb} --help </dev/null >/dev/null 2>&1; then
    exec "$program" rollout ${verb} --dir "$here" ${words}
  fi
done
echo "Cannot find a carillon that has the command rollout, in $here or in PATH; run yours as: carillon rollout ${verb} --dir $here" >&2
exit 127
`;
}
