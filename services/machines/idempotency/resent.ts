/**
 * The records of a group's applied resends, at a replica that cannot keep them among its adopted ones: the replicas of a
 * spanning group have different adopted records. Ordinary writes do not evict them.
 */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import type { DataFiles } from "../store/data_files.ts";
import { resentTag } from "../store/metadata.ts";
import { type IdempotencyLimits, IdempotencyTable } from "./table.ts";

export class ResentTable extends IdempotencyTable {
  /** Keeps twice as many records as the group's own table. */
  constructor({ countMax, ageMax }: IdempotencyLimits, group: GroupId, files?: DataFiles) {
    super({ countMax: 2 * countMax, ageMax }, group, files, resentTag);
  }

  get isBlank(): boolean {
    return this.size === 0;
  }

  clear(position: Position, files: DataFiles): void {
    this.restore(position, files, true).finish();
  }

  /** Replicated, unlike that of an ordinary table: every checkpoint has it once there is one. */
  protected override assumedEvicted(): number {
    return -1;
  }
}
