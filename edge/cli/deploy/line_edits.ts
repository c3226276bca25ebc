/**
 * Tells an operator's edits in a generated file from the changes of a new release or configuration. The earlier generated
 * text is known by its fingerprints: a short hash of each line with its two neighbours. Spacing and quotes are ignored.
 *
 * A checksum of the whole file could not name the lines. Edits are not merged in general, because a merge of YAML by lines can
 * produce a valid file with another meaning.
 */
import { contentDigest } from "../../runtime/copies.ts";
import { toBase64 } from "../../../services/memory/text.ts";
import { fieldOf, linesOf } from "./yaml_blocks.ts";

/** Neighbouring lines that both texts have, or in which they differ. A line includes the empty ones before it. */
export interface Hunk {
  readonly present: readonly string[];
  readonly generated: readonly string[];
  /** `deleted`: the operator has only removed lines. `both`: the generator has changed the edited lines too. */
  readonly change: "none" | "generator" | "operator" | "deleted" | "both";
  /** Of `present`, the lines that no known fingerprint covers. */
  readonly edited?: readonly string[];
}

export function fingerprintsOf(text: string): string[] {
  return significant(text).map(keyOf).map((key, at, keys) => {
    const digest = contentDigest(new TextEncoder().encode([keys[at - 1], key, keys[at + 1]].join("\n")));
    return toBase64(Uint8Array.from(digest.match(/../g)!.slice(0, 3), (byte) => parseInt(byte, 16)));
  });
}

/** `wasGenerated` tells for each line of a text whether the earlier generated text had it. */
export function hunksOf(
  present: string,
  generated: string,
  wasGenerated: (text: string) => readonly boolean[],
): Hunk[] {
  const [old, next] = [significant(present), significant(generated)];
  const [oldKnown, nextKnown] = [wasGenerated(present), wasGenerated(generated)];
  const hunks: Hunk[] = [];
  let [i, j] = [0, 0];
  for (
    const [x, y] of [...commonLines(placesOf(old), placesOf(next)), [old.length, next.length] as const]
  ) {
    if (x > i || y > j) {
      const [isEdited, isNew] = [oldKnown.slice(i, x).includes(false), nextKnown.slice(j, y).includes(false)];
      // The lines around it show that the earlier text had more between them.
      const isCut = x === i &&
        (nextKnown[j - 1] === true && !oldKnown[i - 1] || nextKnown[y] === true && !oldKnown[x]);
      const edited = old.slice(i, x).filter((_, at) =>
        !oldKnown.slice(Math.max(i + at - 1, 0), i + at + 2).includes(true)
      );
      const isDeleted = x === i && !isNew;
      const change = isNew && (isEdited || isCut)
        ? "both"
        : isEdited
        ? "operator"
        : isDeleted
        ? "deleted"
        : "generator";
      hunks.push({ present: old.slice(i, x), generated: next.slice(j, y), change, edited });
    }
    if (x < old.length) hunks.push({ present: [old[x]!], generated: [next[y]!], change: "none" });
    [i, j] = [x + 1, y + 1];
  }
  return hunks;
}

function significant(text: string): string[] {
  return linesOf(text).join("\n").match(/\s*\S.*\n?/g) ?? [];
}

function keyOf(line: string): string {
  return line.replace(/[\s"']/g, "");
}

/** Keys that match only within the same Kubernetes object, because StatefulSets have most lines in common. */
function placesOf(lines: readonly string[]): string[] {
  return lines.join("").split(/(?=^---)/m).flatMap((text) => {
    const kind = fieldOf(linesOf(text).filter((line) => line.startsWith("kind:")), "kind");
    const object = kind === undefined ? "" : `${kind} ${fieldOf(linesOf(text), "name")}`;
    return significant(text).map((line) => `${object} ${keyOf(line)}`);
  });
}

/** A longest common subsequence, as pairs of indexes. */
function commonLines(one: readonly string[], other: readonly string[]): (readonly [number, number])[] {
  const lengths = Array.from({ length: one.length + 1 }, () => new Uint16Array(other.length + 1));
  for (let i = one.length - 1; i >= 0; i--) {
    for (let j = other.length - 1; j >= 0; j--) {
      lengths[i]![j] = one[i] === other[j]
        ? lengths[i + 1]![j + 1]! + 1
        : Math.max(lengths[i + 1]![j]!, lengths[i]![j + 1]!);
    }
  }
  const pairs: (readonly [number, number])[] = [];
  for (let [i, j] = [0, 0]; i < one.length && j < other.length;) {
    if (one[i] === other[j]) pairs.push([i++, j++]);
    else if (lengths[i + 1]![j]! >= lengths[i]![j + 1]!) i++;
    else j++;
  }
  return pairs;
}
