/** Carries an operator's edits of the volume claims in `nodes.yaml` over to a newly generated file. */
import { volume } from "./image.ts";
import { blockAt, blocksIn, fieldOf, indentOf, linesIn, linesOf, withBlockOf } from "./yaml_blocks.ts";

type Lines = readonly string[];

const claimsPath = ["spec", "volumeClaimTemplates"];

/** Kubernetes refuses a change of a StatefulSet's claims, so each set keeps them, and the mount of its data. */
export function withClaims(present: string, generated: string): string {
  const sets = setsIn(present);
  return documentsOf(generated).map((lines) => {
    const old = sets.get(setNameOf(lines) ?? "") ?? [];
    const carried = withBlockOf(lines, old, ...claimsPath);
    const claims = claimsOf(carried);
    const names = blocksIn(claims, blockAt(claims, claimsPath[1]!)).map((one) =>
      fieldOf(linesIn(claims, one), "name")
    );
    const mount = dataMountsIn(old).find((one) => names.includes(fieldOf(one, "name")));
    if (mount === undefined) return carried.join("\n");
    return carried.flatMap((line) =>
      fieldOf([line], "mountPath") === volume ? mount.map((one) => " ".repeat(indentOf(line)) + one) : line
    ).join("\n");
  }).join("");
}

/** For each new StatefulSet whose claims differ from those of an existing one. A storage class may not exist in every region. */
export function newSetNotes(path: string, present: string, next: string): string[] {
  const [old, sets] = [setsIn(present), [...setsIn(next)]];
  const keyOf = (lines: Lines): string => claimsOf(lines).join("\n").replace(/#.*|\s/g, "");
  return sets.filter(([name]) => !old.has(name)).flatMap(([name, lines]) => {
    const [other] = sets.find(([other, theirs]) => old.has(other) && keyOf(theirs) !== keyOf(lines)) ?? [];
    return other === undefined
      ? []
      : `${path}: the new StatefulSet ${name} gets the default storage class and ${
        fieldOf(claimsOf(lines), "storage")
      }, unlike ${other}. Edit its volumeClaimTemplates before its first rollout; later, only the size can grow`;
  });
}

function documentsOf(text: string): Lines[] {
  return text.split(/(?=^---)/m).map(linesOf);
}

function setsIn(text: string): Map<string, Lines> {
  return new Map(
    documentsOf(text).flatMap((lines) => {
      const name = setNameOf(lines);
      return name === undefined ? [] : [[name, lines] as const];
    }),
  );
}

function setNameOf(lines: Lines): string | undefined {
  const metadata = blockAt(lines, "metadata");
  return metadata && blockAt(lines, ...claimsPath) && fieldOf(linesIn(lines, metadata), "name");
}

function claimsOf(lines: Lines): Lines {
  const block = blockAt(lines, ...claimsPath);
  return block === undefined ? [] : linesIn(lines, block);
}

/** The items of all `volumeMounts` that mount the node's volume. */
function dataMountsIn(lines: Lines): Lines[] {
  return lines.flatMap((line, at) => {
    if (!/^\s*volumeMounts:/.test(line)) return [];
    const end = lines.findIndex((one, index) =>
      index > at && /^\s*[^\s#]/.test(one) && indentOf(one) < indentOf(line)
    );
    const rest = lines.slice(at, end < 0 ? undefined : end);
    return blocksIn(rest, blockAt(rest, "volumeMounts")).map((item) => linesIn(rest, item));
  }).filter((item) => fieldOf(item, "mountPath") === volume);
}
