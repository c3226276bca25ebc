/** Reads a directory of backups on a node's machine, because the operator's machine seldom mounts it. */
import { CarillonError } from "../../../../core/errors.ts";
import { fromBase64 } from "../../../../services/memory/text.ts";
import type { Destination } from "../../../backups/destinations/destination.ts";
import { type DeployNode, machineOf } from "../../deploy/platform.ts";
import type { Driver } from "../driver.ts";
import { outputOf, quote } from "../workspace.ts";

const pieceBytes = 8 << 20;

/** It shows the files that were there when it was opened. */
export async function mountedOn(
  driver: Pick<Driver, "exec">,
  node: DeployNode,
  path: string,
): Promise<Destination> {
  const name = `${machineOf(node)}:${path}`;
  // A login script may print before the marker.
  const run = async (script: string): Promise<string> =>
    outputOf(`read ${name}`, await driver.exec(node, `echo @@@; ${script}`)).replace(/^.*?@@@\n/s, "");
  // The manifests come with the list, which saves hundreds of commands.
  const listing = await run(`[ -e ${quote(path)} ] || exit 0; cd ${quote(path)} || exit
for file in */*.json */*/*; do
  [ -f "$file" ] || continue
  printf '%s\\t%s\\t' "$file" $(wc -c < "$file")
  case $file in *.json) base64 < "$file" | tr -d '\\n' ;; esac; echo
done`);
  const files = new Map(
    listing.split("\n").filter((line) => line !== "").map((line) => {
      const [file, bytes, content] = line.split("\t") as [string, string, string];
      return [file, { bytes: Number(bytes), content }];
    }),
  );
  const readOnly = (): never => {
    throw new CarillonError("internal", `Cannot change ${name}: a restore only reads it`);
  };
  return {
    name,
    list(folder) {
      const prefix = folder === "" ? "" : `${folder}/`;
      const inside = [...files.keys()].filter((file) => file.startsWith(prefix));
      return Promise.resolve([...new Set(inside.map((file) => file.slice(prefix.length).split("/")[0]!))]);
    },
    size: (file) => Promise.resolve(files.get(file)?.bytes ?? null),
    async *read(file) {
      const known = files.get(file);
      if (known === undefined) {
        throw new CarillonError("not-found", `Cannot read ${name}/${file}: there is no such file`);
      }
      for (let piece = 0; piece * pieceBytes < known.bytes; piece++) {
        const script = `dd if=${
          quote(`${path}/${file}`)
        } bs=${pieceBytes} skip=${piece} count=1 iflag=fullblock | base64`;
        // The backup's checksums reveal a piece that is cut short.
        yield fromBase64(known.content || (await run(script)).replaceAll("\n", "")) ?? new Uint8Array();
      }
    },
    write: readOnly,
    remove: readOnly,
    warnings: () => Promise.resolve([]),
    close: () => Promise.resolve(),
  };
}
