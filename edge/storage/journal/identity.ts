/** Reads the `identity` file, which format 1 directories have instead of a superblock, in order to migrate it. */
import { CarillonError } from "../../../core/errors.ts";
import type { NodeId } from "../../../core/ids.ts";
import { readCheckedText } from "../../formats/checked_text.ts";
import type { Crc32 } from "./frame.ts";
import { newestFormat } from "./superblock_codec.ts";

export interface Identity {
  readonly cluster: string;
  readonly node: NodeId;
  readonly seed: number;
}

export const identityFile = "identity";
const format = 1;

/** Throws CarillonError `config` (another format) or `corrupt` (unreadable). */
export function readIdentity(bytes: Uint8Array, root: string, crc32: Crc32): Identity {
  const fields = readCheckedText(bytes, crc32);
  if (fields !== null && fields["format"] !== format) {
    throw new CarillonError(
      "config",
      `Cannot use "${root}": its format is ${
        fields["format"]
      }, and this version reads formats 1 to ${newestFormat}`,
    );
  }
  const { cluster, node, seed } = fields ?? {};
  if (typeof cluster !== "string" || typeof node !== "number" || typeof seed !== "number") {
    throw new CarillonError("corrupt", `Cannot use "${root}": its "${identityFile}" file is damaged`);
  }
  return { cluster, node, seed };
}
