/** What one host tells another about itself. Advisories may be lost, so their senders repeat them. The core ignores them. */
import { unreachable } from "./assert.ts";
import type { GroupId } from "./ids.ts";

export type Advisory =
  & { readonly kind: "advisory" }
  & (
    | DiskState & { readonly topic: "disk" }
    /** The sender's key index is full at this size; 0 if it has room again. */
    | { readonly topic: "index"; readonly limitBytes: number }
    /** A full disk has left the sender behind in this group, of which it holds this much data. */
    | { readonly topic: "data"; readonly group: GroupId; readonly bytes: number }
    /** Values that the group ordered up to the position with this major are to be erased from the receiver's journal. */
    | { readonly topic: "erase"; readonly group: GroupId; readonly upTo: number }
    /** The sender has noted that on its disk. */
    | { readonly topic: "erasing"; readonly group: GroupId; readonly upTo: number }
    /** Asks for a `pong`, before a channel is opened. */
    | { readonly topic: "ping" }
    | { readonly topic: "pong" }
  );

export type AdvisoryOn<Topic extends Advisory["topic"]> = Advisory & { readonly topic: Topic };

export interface DiskState {
  /** `full`: within the allowance. `over`: beyond it, because a group needs the node. */
  readonly room: "room" | "full" | "over";
  /** The groups whose commands the node does not accept. */
  readonly stopped: readonly GroupId[];
}

export function describeAdvisory(advisory: Advisory): string {
  switch (advisory.topic) {
    case "disk":
      return `advisory disk ${advisory.room} stopped=[${advisory.stopped}]`;
    case "index":
      return `advisory index limit=${advisory.limitBytes}`;
    case "data":
      return `advisory data g${advisory.group} (${advisory.bytes} bytes)`;
    case "erase":
    case "erasing":
      return `advisory ${advisory.topic} g${advisory.group} up to ${advisory.upTo}`;
    case "ping":
    case "pong":
      return `advisory ${advisory.topic}`;
    default:
      return unreachable(advisory);
  }
}
