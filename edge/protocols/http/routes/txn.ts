/** POST /v1/txn commits a transaction. */
import { CarillonError } from "../../../../core/errors.ts";
import type { TxnResult } from "../../../../services/api.ts";
import { mediaType } from "../../formats/content_type.ts";
import { outcomeData } from "../../formats/documents.ts";
import { quote } from "../../formats/problems.ts";
import { txnOfCbor, txnOfJson, type TxnSteps } from "../../formats/txn_body.ts";
import { contentType, readBody } from "../body.ts";
import type { RouteCall, ServerContext } from "../context.ts";
import { withinDeadline } from "../deadline.ts";
import { accepted, envelope } from "../negotiate.ts";
import { writeOptions } from "../params.ts";
import { problemReply, replayedHeaders, type Reply } from "../reply.ts";

export function addTxnRoutes(server: ServerContext): void {
  server.add("POST", "/v1/txn", commit, { returnsData: true });
}

async function commit({ limits, request, query, service }: RouteCall): Promise<Reply> {
  const options = writeOptions(request, query, limits);
  const read = readerFor(contentType(request));
  const body = await readBody(request, limits.batchBodyBytesMax);
  const txn = service.txn();
  read(body)(txn);
  const result = await txn.commit(withinDeadline(request, options, limits));
  if (!result.ok) return checkFailed(result);
  const { position, results } = result;
  const format = accepted(request.headers.get("accept"), ["json", "cbor"]);
  const data = { position, results: results.map((outcome) => outcomeData(format, outcome)) };
  return envelope(format, 200, data, replayedHeaders(result));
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
