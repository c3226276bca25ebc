/**
 * The file in a node's data directory that stores the keys learned through join tokens. It is replaced
 * atomically, and a key takes effect only once it is durable. Its content is not secret, but write access to
 * it is enough to admit a node.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Disk } from "../../../runtime.ts";
import { parseKey } from "../keys/key.ts";
import { parseJoin } from "./token.ts";

export const learnedFile = "learned.keys";
/** Room for far more nodes than a cluster has. */
const fileBytesMax = 8 << 20;

export interface LearnedKey {
  /** The node's name. */
  readonly node: string;
  /**
   * The listing (`cj1_…`) of the token with which the node presented the key. The key is valid only while the
   * cluster configuration lists the node by this token.
   */
  readonly join: string;
  /** `ck1_…` */
  readonly key: string;
}

export function learnedText(keys: readonly LearnedKey[]): string {
  return [
    "# Keys of nodes that the cluster's file lists by a join token, as they have shown them: node, token, key. Kept by Carillon.",
    ...keys.map(({ node, join, key }) => `${node} ${join} ${key}`),
    "",
  ].join("\n");
}

/** Reads the text that `learnedText` returns. Throws CarillonError `config`. */
export function parseLearned(text: string, place: string): readonly LearnedKey[] {
  return text.split("\n").flatMap((line, index) => {
    if (line === "" || line.startsWith("#")) return [];
    const [node, join, key, ...rest] = line.split(" ");
    if (!node || parseJoin(join ?? "") === null || parseKey(key ?? "") === null || rest.length > 0) {
      throw new CarillonError(
        "config",
        `Cannot read learned keys from ${place}, line ${
          index + 1
        }: expected a node name, its join token's listing and its key; ` +
          `move the file away, and list the keys of the nodes it names in the cluster's file`,
      );
    }
    return [{ node, join: join!, key: key! }];
  });
}

/** `disk`: null for an in-memory node. Throws CarillonError `config` if the file is damaged. */
export async function readLearned(disk: Disk | null): Promise<readonly LearnedKey[]> {
  if (disk === null || !(await disk.list()).includes(learnedFile)) return [];
  const bytes = await disk.read(learnedFile, 0, Math.min(await disk.size(learnedFile), fileBytesMax));
  return parseLearned(new TextDecoder().decode(bytes), `${disk.root}/${learnedFile}`);
}

/** Durable once it resolves. */
export async function keepLearned(disk: Disk | null, keys: readonly LearnedKey[]): Promise<void> {
  await disk?.replace(learnedFile, new TextEncoder().encode(learnedText(keys)));
}
