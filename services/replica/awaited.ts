/**
 * The groups that a log replica waits for before it applies a command of a spanning group (docs/design/transactions.md).
 *
 * The replica waits until the frontiers of all addressed groups have passed the append, which gives real-time order. Suppose
 * that X is observed before Y is called, but is ordered after Y. The chain of commands from Y to X leaves Y's group through a
 * spanning append C. The observer of X had delivered C, so Y's group had passed C before Y was called. Y therefore cannot
 * precede C, which is a contradiction.
 */
import type { GroupId } from "../../core/ids.ts";
import { Reader } from "../memory/bytes.ts";
import { headerBytes, keyedBit, logService, multicastService, readKey } from "../machines/command.ts";

/**
 * The home groups of an append's logs; none for a message, which affects no log; null (all groups) for anything else.
 */
export function awaitedBy(command: Uint8Array): readonly GroupId[] | null {
  if (command.byteLength < headerBytes) return null;
  const service = command[0]! % keyedBit;
  if (service === multicastService) return [];
  if (service !== logService) return null;
  const reader = new Reader().reset(command, headerBytes, command.byteLength);
  if (command[0]! >= keyedBit) readKey(reader);
  // The operation, and then its logs: see log/command.ts.
  reader.skip(1);
  const homes: GroupId[] = [];
  for (let left = reader.u8(); left > 0 && reader.ok; left--) {
    homes.push(reader.u16());
    reader.skip(reader.u8());
  }
  return reader.ok ? homes : null;
}
