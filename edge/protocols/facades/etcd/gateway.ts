/**
 * etcd's JSON gateway, driven by the same tables as gRPC. Bytes are base64, integers are strings, enums are names, and
 * defaults are left out. A stream has one `{"result": …}` in each line.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { fromBase64, toBase64 } from "../../../../services/memory/text.ts";
import type { Exchange } from "../../../runtime/serve_rpc.ts";
import { decodeText, joined } from "../../../util/text.ts";
import { depthMax, emptyMessage, type Encodable, type Field, isOmitted, type Type } from "../protobuf.ts";
import { codes, etcdError, RpcError } from "./errors.ts";
import { itemsMax, type Wire, writeMost } from "./grpc.ts";
import { lastField, Outbox, sharedIn, withoutLast } from "./outbox.ts";

type Values = Record<string, unknown>;

const httpStatuses: Readonly<Record<number, number>> = {
  [codes.cancelled]: 408,
  [codes.invalidArgument]: 400,
  [codes.deadlineExceeded]: 504,
  [codes.notFound]: 404,
  [codes.permissionDenied]: 403,
  [codes.resourceExhausted]: 429,
  [codes.failedPrecondition]: 412,
  [codes.outOfRange]: 400,
  [codes.unimplemented]: 501,
  [codes.unavailable]: 503,
  [codes.unauthenticated]: 401,
};
const utf8 = new TextEncoder();
const [comma, endOfList] = [utf8.encode(","), utf8.encode("]}}\n")];
const head = { "content-type": "application/json" };

export function respondJson(exchange: Exchange, status: number, body: unknown): void {
  exchange.respond(status, head);
  exchange.end(utf8.encode(JSON.stringify(body)));
}

export class GatewayWire implements Wire {
  readonly #exchange: Exchange;
  /** As in etcd, the whole body is read first, also for a stream. */
  #documents: unknown[] | null = null;
  /** Null until the first message of a stream. */
  #outbox: Outbox | null = null;

  constructor(exchange: Exchange) {
    this.#exchange = exchange;
  }

  async next<T>(type: Type<T>, bytesMax: number, onBytes?: (bytes: number) => void): Promise<T | null> {
    if (this.#documents === null) {
      const chunks: Uint8Array[] = [];
      for (let chunk, bytes = 0; (chunk = await this.#exchange.read()) !== null; chunks.push(chunk)) {
        // Base64 makes values a third longer.
        if ((bytes += chunk.length) > bytesMax * 1.5) throw etcdError("tooLarge");
        onBytes?.(chunk.length);
      }
      this.#documents = documentsIn(joined(chunks));
    }
    return this.#documents.length === 0 ? null : fromJson(type, this.#documents.shift());
  }

  send<T>(type: Type<T>, message: Encodable<T>): Promise<void> {
    if (this.#outbox === null) this.#exchange.respond(200, head);
    const outbox = this.#outbox ??= new Outbox(this.#exchange);
    const shared = sharedIn(type, message), field = lastField(type);
    if (shared.length === 0) {
      outbox.add(utf8.encode(`${JSON.stringify({ result: toJson(type, message) })}\n`));
      return outbox.written;
    }
    const result = { ...toJson(withoutLast(type), message) as Values, [field.name]: [] };
    outbox.add(utf8.encode(JSON.stringify({ result }).slice(0, -"]}}".length)));
    const encodeEvent = (event: unknown): Uint8Array => utf8.encode(JSON.stringify(toJson(field, event)));
    shared.forEach((event, at) => {
      outbox.add(event.encoded("json", encodeEvent));
      outbox.add(at + 1 < shared.length ? comma : endOfList);
    });
    return outbox.written;
  }

  async reply<T>(type: Type<T>, message: Encodable<T>): Promise<void> {
    const bytes = utf8.encode(JSON.stringify(toJson(type, message)));
    this.#exchange.respond(200, head);
    this.#exchange.end(await writeMost(this.#exchange, bytes));
  }

  end(error: RpcError | null): void {
    if (error === null) {
      return this.#outbox !== null ? this.#outbox.end() : this.#exchange.respond(200, head, true);
    }
    const { code, message, reason, kind } = error;
    const status = httpStatuses[code] ?? 500;
    if (this.#outbox === null) {
      return respondJson(this.#exchange, status, { error: message, code, message, reason, kind });
    }
    const last = { error: { grpc_code: code, http_code: status, message, reason, kind } };
    this.#outbox.end(utf8.encode(`${JSON.stringify(last)}\n`));
  }
}

function invalid(why: string): RpcError {
  return new RpcError(codes.invalidArgument, `Cannot read the JSON request: ${why}`);
}

/** Splits a body into its JSON objects. An empty one is an empty request. Long integers become strings, to stay exact. */
export function documentsIn(body: Uint8Array): unknown[] {
  const decoded = decodeText(body);
  if ("problem" in decoded) throw invalid(decoded.problem);
  const { text } = decoded;
  const documents: string[] = [];
  let [document, from, depth, objects] = ["", 0, 0, 0];
  for (let at = 0; at < text.length; at++) {
    const char = text[at]!;
    if (char === '"') { for (at++; at < text.length && text[at] !== '"'; at++) if (text[at] === "\\") at++; }
    else if (char === "{" || char === "[") {
      if (++depth > depthMax) throw invalid(`it is nested more than ${depthMax} levels deep`);
      if (++objects > 3 * itemsMax) {
        throw new CarillonError("too-large", "Cannot read this many JSON objects");
      }
    } else if ((char === "}" || char === "]") && --depth === 0) {
      documents.push(document + text.slice(from, from = at + 1));
      document = "";
    } else if (char === "-" || char >= "0" && char <= "9") {
      const start = at;
      while (/[\d.eE+-]/.test(text[at + 1] ?? "")) at++;
      if (at - start >= 15) document += `${text.slice(from, start)}"${text.slice(start, from = at + 1)}"`;
    }
  }
  const rest = (document + text.slice(from)).trim();
  if (rest !== "" || documents.length === 0) documents.push(rest || "{}");
  try {
    return documents.map((one) => JSON.parse(one));
  } catch (error) {
    throw invalid((error as Error).message);
  }
}

/** Unknown fields are ignored, as in etcd. */
export function fromJson<T>(type: Type<T>, json: unknown): T {
  if (typeof json !== "object" || json === null || Array.isArray(json)) throw invalid("expected an object");
  const fields = type.fields!();
  const values = emptyMessage(fields);
  for (const field of fields) {
    const { name, label } = field;
    const given = (json as Values)[name] ??
      (json as Values)[name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase())];
    if (given === undefined || given === null) continue;
    if (label !== "repeated") values[name] = valueOf(field, given);
    else if (Array.isArray(given) && given.length <= itemsMax) {
      values[name] = given.map((one) => valueOf(field, one));
    } else throw invalid(`"${name}" must be a list of at most ${itemsMax} items`);
  }
  return values as T;
}

function valueOf(field: Field, given: unknown): unknown {
  const { kind, name, names } = field;
  const refuse = (expected: string): never => {
    throw invalid(`"${name}" must be ${expected}`);
  };
  if (kind === "message") return fromJson(field, given);
  if (kind === "bool") return typeof given === "boolean" ? given : refuse("true or false");
  if (kind === "string") return typeof given === "string" ? given : refuse("a string");
  if (kind === "bytes") {
    if (typeof given !== "string") return refuse("base64");
    // The `base64` command wraps its lines.
    return fromBase64(given.replace(/[\r\n]/g, "")) ?? refuse("base64");
  }
  if (names?.includes(given as string)) return names.indexOf(given as string);
  const digits = typeof given === "string" || typeof given === "number" ? String(given) : "";
  if (!/^-?\d{1,19}$/.test(digits) || BigInt.asIntN(64, BigInt(digits)) !== BigInt(digits)) {
    return refuse(names === undefined ? "a 64-bit integer" : `one of ${names.join(", ")}`);
  }
  return kind === "integer" ? Number(digits) : BigInt(digits);
}

function toJson(type: Type<unknown>, value: unknown): unknown {
  if (type.kind === "bytes") return toBase64(value as Uint8Array);
  if (type.kind === "bool") return value;
  if (type.kind !== "message") return type.names?.[value as number] ?? String(value);
  const json: Values = {};
  for (const field of type.fields!()) {
    const given = (value as Values)[field.name];
    if (isOmitted(field, given)) continue;
    json[field.name] = Array.isArray(given) ? given.map((one) => toJson(field, one)) : toJson(field, given);
  }
  return json;
}
