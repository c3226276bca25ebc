/** POST /v1/txn commits a transaction, and POST /v1/snapshot finds a position for several reads. */
import { CarillonError } from "../../../../core/errors.ts";
import type { KeyBounds, TxnResult } from "../../../../services/api.ts";
import { widestServiceLimits } from "../../../../services/limits.ts";
import { type KeyRange, parseBounds } from "../../../../services/machines/keys.ts";
import { carillonOperations } from "../../../../services/operations/carillon.ts";
import { outcomeData } from "../../../formats/documents.ts";
import {
  describeFailure,
  type ParsedTxn,
  snapshotOfJson,
  txnOfCbor,
  txnOfJson,
  valueCheckAdvice,
} from "../../../formats/txn_body.ts";
import { boundsData } from "../../../formats/bounds.ts";
import { snapshotDescription, txnDescription } from "../api/txn.ts";
import { isCborBody, readBody } from "../body.ts";
import { withinDeadline } from "../deadline.ts";
import { callOptions } from "../params.ts";
import { problemReply, replayedHeaders, type Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";

export const txnRoutes: Routes = {
  "POST /v1/txn": route({
    ...txnDescription,
    runs: carillonOperations.commit,
    returnsData: true,
    serve: commit,
  }),
  "POST /v1/snapshot": route({ ...snapshotDescription, serve: snapshot }),
};

const snapshotRangesMax = 1_000;

async function commit(call: RouteCall): Promise<Reply> {
  const { limits, request, service } = call;
  const read = isCborBody(request) ? txnOfCbor : txnOfJson;
  const body = await readBody(request, limits.batchBodyBytesMax);
  const txn = service.txn();
  const steps = read(body);
  steps(txn);
  const result = await txn.commit(call.remaining());
  if (!result.ok) return checkFailed(result, steps);
  const { position, results, replayed } = result;
  return call.answer({
    position,
    results: results.map((outcome) => outcomeData(call.format, outcome)),
    replayed,
  });
}

async function snapshot(call: RouteCall): Promise<Reply> {
  const { limits, request, query, service } = call;
  const options = callOptions(request, query, limits);
  const { ranges, optional } = snapshotOfJson(await readBody(request, limits.batchBodyBytesMax));
  const { position, included } = await service.snapshot(
    { ranges: parseRanges(ranges), optional: parseRanges(optional) },
    withinDeadline(request, options, limits),
  );
  return call.answer({ position, included: included.map(boundsData) });
}

function parseRanges(ranges: readonly KeyBounds[]): KeyRange[] {
  // The end of the range of one key is a byte longer than that key.
  const limits = { keyBytesMax: widestServiceLimits.keyBytesMax + 1 };
  if (ranges.length <= snapshotRangesMax) return ranges.map((bounds) => parseBounds(bounds, limits));
  throw new CarillonError(
    "too-large",
    `Cannot take a snapshot of ${ranges.length} ranges: at most ${snapshotRangesMax} are allowed; use wider ones`,
    { facts: { limit: snapshotRangesMax } },
  );
}

function checkFailed(result: TxnResult & { readonly ok: false }, steps: ParsedTxn): Reply {
  const { failed, position } = result;
  const told = failed.map(describeFailure);
  const shown = told.length > 3 ? [...told.slice(0, 3), `${told.length - 3} more failed`] : told;
  const why = shown.join(", ") + valueCheckAdvice(result, steps);
  const error = new CarillonError("check-failed", `Cannot commit a transaction: ${why}`, {
    facts: { failed, position },
  });
  return problemReply(error, replayedHeaders(result));
}
