/** The deletion of a range over HTTP. A large one takes several requests. */
import { CarillonError } from "../../core/errors.ts";
import type { CallOptions, DeleteRangeOptions, RangeDeleted } from "../../services/api.ts";
import { RatePacer } from "../../services/call/pacing/rate_pacer.ts";
import { deleteInPages } from "../../services/kv/deletion_pages.ts";
import type { KeyRange } from "../../services/machines/keys.ts";
import { binaryBytes } from "../../services/memory/bytes.ts";
import { kvOperations } from "../../services/operations/kv.ts";
import { numberOf, textOf } from "./items.ts";
import { laneOf } from "./lanes.ts";
import { callOf, send, withQuery } from "./request.ts";
import type { Transport } from "./transport.ts";

export function remoteDeleteRange(
  transport: Transport,
  keys: KeyRange,
  options: DeleteRangeOptions,
): Promise<RangeDeleted> {
  const page = (settings: CallOptions): Promise<RangeDeleted> => request(transport, keys, settings);
  if (options.paged) return page(options);
  const endsAt = transport.clock.mono() + Number(options.timeoutMs ?? Infinity);
  return deleteInPages(async (deleted) => {
    if (deleted === 0) return await page(options);
    const timeoutMs = Math.floor(endsAt - transport.clock.mono());
    if (timeoutMs < 1) {
      throw new CarillonError("timeout", `Cannot delete the whole range in ${options.timeoutMs} ms`, {
        retryable: true,
      });
    }
    const settings = { ...callOf(options), ...timeoutMs < Infinity && { timeoutMs } } as CallOptions;
    return await new RatePacer(transport).run(settings, page);
  });
}

function request(transport: Transport, { from, to }: KeyRange, options: CallOptions): Promise<RangeDeleted> {
  return send(transport, kvOperations.deleteRange, options, {
    method: "DELETE",
    path: withQuery("/v1/kv", {
      ...from !== "" && { start: binaryBytes(from) },
      ...to !== null && { end: binaryBytes(to) },
      everything: from === "" && to === null,
    }),
    fields: { paged: true },
    lane: laneOf(from),
    key: from,
    end: to,
    result: (result) => ({
      deleted: numberOf(result, "deleted"),
      position: textOf(result, "position"),
      ...result["more"] === true && { more: true },
    }),
  });
}
