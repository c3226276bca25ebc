/** Transactions over HTTP. They are validated like embedded ones, before anything is sent. */
import { formatPosition } from "../../core/position.ts";
import type { IdempotentOptions, TxnOutcome, TxnResult } from "../../services/api.ts";
import { widestServiceLimits } from "../../services/limits.ts";
import { binaryBytes, binaryString } from "../../services/memory/bytes.ts";
import { binaryText, toBase64Url } from "../../services/memory/text.ts";
import { isCheck, reads, type Step, Steps } from "../../services/txn/steps.ts";
import { decodeCbor, encodeCbor } from "../codec/cbor.ts";
import { replayedIn, writeOf } from "./idempotency.ts";
import {
  asDocument,
  countedIn,
  type Document,
  documentOf,
  documentsOf,
  entryOfDocument,
  keyIn,
  malformed,
  numberOf,
  textOf,
} from "./items.ts";
import { callOf, documentIn } from "./kv.ts";
import { laneOf, laneOfAll, laneOfLog } from "./lanes.ts";
import type { Transport } from "./transport.ts";

export class RemoteTransaction extends Steps {
  readonly #transport: Transport;

  constructor(transport: Transport) {
    super({ cbor: { encodeCbor, decodeCbor }, limits: widestServiceLimits });
    this.#transport = transport;
  }

  protected async run(steps: readonly Step[], options: IdempotentOptions = {}): Promise<TxnResult> {
    const operations = steps.filter((step) => !isCheck(step));
    const reply = await this.#transport.call({
      method: "POST",
      path: "/v1/txn",
      lane: laneOfAll(steps.map(({ kind, key }) => kind === "append" ? laneOfLog(key) : laneOf(key))),
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ checks: steps.filter(isCheck).map(stepData), ops: operations.map(stepData) }),
      ...(reads(steps) ? callOf(options) : writeOf(options)),
      onlyReads: operations.every(({ kind }) => kind === "get" || kind === "list"),
      expected: [412],
    });
    const document = documentIn(reply);
    const position = textOf(document, "position");
    if (reply.status === 412) {
      return {
        ok: false,
        position,
        failed: documentsOf(document, "failed").map(failedIn),
        ...replayedIn(reply),
      };
    }
    const results = documentsOf(document, "results");
    if (results.length !== operations.length) malformed("it does not have one result per operation");
    return {
      ok: true,
      position,
      results: results.map((result, index) => outcomeOf(operations[index]!, result)),
      ...replayedIn(reply),
    };
  }
}

function stepData(step: Step): Document {
  switch (step.kind) {
    case "check":
      return {
        ...keyed("key", step.key),
        version: step.version === null ? null : formatPosition(step.version),
      };
    case "value":
      return { ...keyed("key", step.key), ...documentOf(step.content) };
    case "put":
      return {
        ...keyed("put", step.key),
        ...documentOf(step.content),
        ...ttlData(step),
      };
    case "unchanged":
      return { range: boundsData(step), since: formatPosition(step.since) };
    case "erase":
      return { deleteRange: step.key === "" && step.to === null ? { everything: true } : boundsData(step) };
    case "add":
      return {
        ...keyed("add", step.key),
        ...keyed("suffix", step.suffix),
        ...documentOf(step.content),
        ...ttlData(step),
      };
    case "number":
      return {
        ...keyed(step.how, step.key),
        [step.how === "sum" ? "by" : "value"]: step.value,
        ...ttlData(step),
      };
    case "append":
      return { append: step.key, ...documentOf(step.content) };
    case "list":
      return { ...keyed("list", step.key), limit: step.limit };
    case "get":
    case "delete":
      return keyed(step.kind, step.key);
  }
}

function boundsData({ key, to }: { readonly key: string; readonly to: string | null }): Document {
  return { ...keyed("start", key), ...to !== null && keyed("end", to) };
}

function ttlData({ micros }: { readonly micros: number }): Document {
  return micros === 0 ? {} : { ttl: micros / 1_000_000 };
}

/** A key that is not UTF-8 is sent as base64url. */
function keyed(name: string, binary: string): Document {
  const text = binaryText(binary);
  const isText = binaryString(new TextEncoder().encode(text)) === binary;
  return isText ? { [name]: text } : { [`${name}64`]: toBase64Url(binaryBytes(binary)) };
}

function failedIn(document: Document): { readonly check: number; readonly version: string | null } {
  const version = document.version === null ? null : textOf(document, "version");
  return { check: numberOf(document, "check"), version };
}

function outcomeOf({ kind }: Step, result: Document): TxnOutcome {
  switch (kind) {
    case "delete":
      return { kind, existed: result.existed === true };
    case "erase":
      return { kind: "deleteRange", deleted: numberOf(result, "deleted") };
    case "add":
      return { kind, ...keyIn(result) };
    case "number":
      return { kind, ...countedIn(result) };
    case "append":
      return { kind, offset: numberOf(result, "offset") };
    case "get":
      return { kind, entry: result.entry === null ? null : entryOfDocument(asDocument(result.entry)) };
    case "list":
      return { kind, entries: documentsOf(result, "entries").map(entryOfDocument) };
    default:
      return { kind: "put" };
  }
}
