/** The scripts of a deployment directory. Each only calls `carillon rollout`. */
import { namesIn } from "../../runtime/subprocess.ts";
import { joinPath, readTextIfThere, writeText } from "../../runtime/system.ts";
import { version } from "../../version.ts";
import { addScriptOf, cliFile, configFile } from "./files.ts";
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
  return guarded(`#!/bin/sh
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
`);
}

/** Adds the checks to the scripts that earlier releases have generated, and keeps their edits. A read-only directory stays as it is. */
export async function refreshScripts(directory: string): Promise<void> {
  for (const name of (await namesIn(directory)).filter((one) => /^(up|install|add-.*)\.sh$/.test(one))) {
    const path = joinPath(directory, name);
    const text = await readTextIfThere(path) ?? "";
    if (guarded(text) !== text) await writeText(path, guarded(text), 0o755).catch(() => {});
  }
}

function guarded(text: string): string {
  return withIdCheck(withLevelCheck(text));
}

/** 0.2.0 would install itself on a cluster whose level it cannot apply. So a later one in PATH runs instead, or the script checks. */
function withLevelCheck(text: string): string {
  const call = /(?<=; then\n) {4}exec "\$program" rollout (up|add-region) /;
  return text.replace(
    call,
    (line) =>
      `    # The rollout of 0.2.0 does not check whether its release is too old for the cluster.
    if [ "$("$program" --version </dev/null)" = 0.2.0 ]; then
      case $(carillon --version 2>/dev/null </dev/null) in "" | 0.[12].*) ;; *) continue ;; esac
      if "$program" rollout run --dir "$here" -- status --ndjson </dev/null 2>/dev/null | grep -q '"commandLevel":[4-9]'; then
        echo "Cannot use $program: 0.2.0 is too old for the cluster's command level. Nothing was changed. Put back the release that the nodes run" >&2
        exit 2
      fi
    fi
${line}`,
  );
}

/** Earlier releases would call `cluster.id` an unknown key, which invites the operator to delete it. It implies level 5. */
function withIdCheck(text: string): string {
  const comment = "    # Releases before 0.4.0 cannot read a file with cluster.id.";
  return text.includes(comment) ? text : text.replace(
    /^ {4}exec "\$program" rollout (up|add-region) /m,
    (line) =>
      `${comment}
    if grep -Eqs '^ *(cluster[.])?id *= *.[0-9a-f]{32}' "$here/${configFile}" && "$program" --version </dev/null | grep -q '^0[.][23][.]'; then
      case $(carillon --version 2>/dev/null </dev/null) in "" | 0.[123].*) ;; *) continue ;; esac
      echo "Cannot use $program: it is too old for the cluster's command level. Nothing was changed. Put back the release that the nodes run" >&2
      exit 2
    fi
${line}`,
  );
}
