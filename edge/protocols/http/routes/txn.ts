/** POST /v1/txn commits a transaction. */
import { CarillonError } from "../../../../core/errors.ts";
import type { TxnResult } from "../../../../services/api.ts";
import { carillonOperations } from "../../../../services/operations/carillon.ts";
import { outcomeData } from "../../../formats/documents.ts";
import { type ParsedTxn, txnOfCbor, txnOfJson, valueCheckAdvice } from "../../../formats/txn_body.ts";
import { txnDescription } from "../api/txn.ts";
import { isCborBody, readBody } from "../body.ts";
import { problemReply, replayedHeaders, type Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";

export const txnRoutes: Routes = {
  "POST /v1/txn": route({
    ...txnDescription,
    runs: carillonOperations.commit,
    returnsData: true,
    serve: commit,
  }),
};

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

function checkFailed(result: TxnResult & { readonly ok: false }, steps: ParsedTxn): Reply {
  const { failed, position } = result;
  const told = failed.map(({ check, version }) =>
    `check ${check} found ${version === null ? "no entry" : `version ${version}`}`
  );
  const shown = told.length > 3 ? [...told.slice(0, 3), `${told.length - 3} more failed`] : told;
  const why = shown.join(", ") + valueCheckAdvice(result, steps);
  const error = new CarillonError("check-failed", `Cannot commit a transaction: ${why}`, {
    facts: { failed, position },
  });
  return problemReply(error, replayedHeaders(result));
}
