/**
 * A node's local copy of the cluster configuration, so that it can start without reaching a peer. The configuration
 * group holds the original.
 */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import type { Crc32 } from "../../services/integrity/crc.ts";
import { checkedText, readCheckedText } from "../formats/checked_text.ts";
import type { Disk } from "../runtime.ts";
import { type ClusterDocument, readDocument } from "./document.ts";

const clusterFile = "cluster";

export interface Saved {
  readonly document: ClusterDocument;
  /** The node that owns this directory. */
  readonly self: NodeId;
}

/** Returns null if there is no file. Throws CarillonError `config` for a file that this release cannot read. */
export async function readSaved(disk: Disk, crc32: Crc32): Promise<Saved | null> {
  if (!(await disk.list()).includes(clusterFile)) return null;
  const facts = readCheckedText(await disk.read(clusterFile, 0, await disk.size(clusterFile)), crc32);
  const document = readDocument(facts?.["document"]);
  if (document !== null) return { document, self: facts!["self"] as NodeId };
  throw new CarillonError(
    "config",
    `Cannot use "${disk.root}": its "${clusterFile}" file, which holds the cluster configuration, ${
      facts === null
        ? "is damaged; replace this node with an empty one: carillon nodes invite NAME, then carillon nodes replace"
        : "was written by a newer version; start that version"
    }`,
  );
}

export async function save(disk: Disk, saved: Saved, crc32: Crc32): Promise<void> {
  await disk.replace(clusterFile, checkedText(saved, crc32));
}
