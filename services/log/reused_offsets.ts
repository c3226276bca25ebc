/** Tells the readers of a log when a recovery or a restore has given their offsets to other records. */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions } from "../../core/position.ts";
import type { CallOptions, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseAfter } from "../call/arguments/parse.ts";
import { lostError } from "../machines/kv/losses.ts";
import { plainName } from "../machines/log/command.ts";
import type { Found } from "./find.ts";

/** Throws `compacted` if a reader at this position may have seen records whose offsets a recovery has given to others. */
export function refuseLostRecords({ replicas }: Context, home: GroupId, name: string, after: Version): void {
  const loss = replicas.kvs.get(home)?.machine.losses.between(parseAfter(after));
  if (loss?.cause === "recovery") throw lostError(`continue reading log "${name}"`, loss);
}

/**
 * The same for a reader that comes from the cluster of a restored backup, or from a recovered group that the log has left.
 * The position alone does not tell then: the reader's last record must also have been written after it.
 */
export function refuseRewrittenRecords(
  { replicas, orderer, anywhere }: Context,
  log: Found,
  from: number,
  after: Version,
  { signal, timeoutMs }: CallOptions,
): Promise<void> | undefined {
  const position = parseAfter(after);
  const own = replicas.kvs.get(log.home)?.machine.losses.between(position);
  const recovered = orderer.topology.groups.filter(({ id, forcedEpoch, spans }) =>
    id !== log.home && forcedEpoch !== undefined && spans.length === 0
  );
  const { first, next } = log.machine.extent(log.name);
  if (own === undefined && recovered.length === 0 || from <= first) return;
  return Promise.resolve(from > next ? [] : log.machine.read(log.name, from - 1, 1, 1)).then(
    async ([last]) => {
      if (last !== undefined && comparePositions(last.position, position) <= 0) return;
      const what = (): string => `continue reading log "${plainName(log.name)}"`;
      if (own !== undefined) throw lostError(what(), own);
      const options = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
      // A reader that has never met a group must not depend on it.
      const former = recovered.filter(({ id }) => id === position.group || id === last?.position.group);
      for (const { id: group } of former) {
        const loss = await anywhere.lossAt(group, position, what, options);
        if (loss !== null) throw lostError(what(), loss);
      }
    },
  );
}
