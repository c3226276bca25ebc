/** POST /v1/txn commits a transaction. */
import { CarillonError } from "../../../../core/errors.ts";
import type { TxnResult } from "../../../../services/api.ts";
import { carillonOperations } from "../../../../services/operations/carillon.ts";
import { mediaType } from "../../formats/content_type.ts";
import { outcomeData } from "../../formats/documents.ts";
import { quote } from "../../formats/problems.ts";
import { txnOfCbor, txnOfJson, type TxnSteps } from "../../formats/txn_body.ts";
import { txnDescription } from "../api/txn.ts";
import { contentType, readBody } from "../body.ts";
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
  const read = readerFor(contentType(request));
  const body = await readBody(request, limits.batchBodyBytesMax);
  const txn = service.txn();
  read(body)(txn);
  const result = await txn.commit(call.remaining());
  if (!result.ok) return checkFailed(result);
  const { position, results, replayed } = result;
  return call.answer({
    position,
    results: results.map((outcome) => outcomeData(call.format, outcome)),
    replayed,
  });
}

function readerFor(type: string): (body: Uint8Array) => TxnSteps {
  const media = mediaType(type);
  if (media === "" || media === "application/json") return txnOfJson;
  if (media === "application/cbor") return txnOfCbor;
  throw new CarillonError(
    "unsupported-type",
    `Cannot read a body of type ${quote(type)}: this route reads application/json and application/cbor`,
  );
}

function checkFailed(result: TxnResult & { readonly ok: false }): Reply {
  const { failed, position } = result;
  const told = failed.map(({ check, version }) =>
    `check ${check} found ${version === null ? "no entry" : `version ${version}`}`
  );
  const shown = told.length > 3 ? [...told.slice(0, 3), `${told.length - 3} more failed`] : told;
  const error = new CarillonError("check-failed", `Cannot commit a transaction: ${shown.join(", ")}`, {
    facts: { failed, position },
  });
  return problemReply(error, replayedHeaders(result));
}
