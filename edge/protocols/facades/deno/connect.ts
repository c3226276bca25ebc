/** Deno KV Connect: the calls of the protocol, its metadata, and its errors. docs/building/deno-kv.md describes it for users. */
import type { CarillonError } from "../../../../core/errors.ts";
import { toHex } from "../../../../services/memory/text.ts";
import type { Service } from "../../../access/service.ts";
import { badRequest, problems, quote } from "../../../formats/problems.ts";
import { sha256 } from "../../../security/credentials/secret.ts";
import type { Platform } from "../../../util/timer.ts";
import { databasePrefix } from "./keys.ts";
import { snapshotRead } from "./read.ts";
import { watch } from "./watch.ts";
import { atomicWrite } from "./write.ts";

/** Version 1 has no relative endpoints, and a node behind a proxy does not know its URL. */
const versions: readonly number[] = [3, 2];
const metadataValidMs = 3_600_000;
/** A read does not state its consistency, so eventual ones have their own endpoint. No database has such a name. */
const eventualSuffix = "~eventual";

export type Answer =
  | { readonly type: string; readonly body: string | Uint8Array }
  | {
    readonly type: string;
    readonly heartbeat: Uint8Array;
    readonly open: (signal: AbortSignal) => AsyncIterable<Uint8Array>;
  };

export interface Call {
  readonly database: string;
  /** Undefined for the exchange of metadata. */
  readonly method: string | undefined;
  readonly token: string | null;
  /** The cluster's time, in Unix milliseconds. */
  readonly nowMs: number;
  readonly body: Uint8Array;
}

export async function answer(platform: Platform, service: Service, call: Call): Promise<Answer> {
  const { method, body } = call;
  // `@deno/kv` also opens its watches there.
  const isEventual = method !== undefined && call.database.endsWith(eventualSuffix);
  const database = isEventual ? call.database.slice(0, -eventualSuffix.length) : call.database;
  const prefix = new TextEncoder().encode(databasePrefix(database));
  const type = "application/x-protobuf";
  switch (method) {
    case undefined:
      return { type: "application/json", body: metadata(call) };
    case "snapshot_read":
      return { type, body: await snapshotRead(service, prefix, body, isEventual) };
    case "atomic_write":
      return { type, body: await atomicWrite(platform, service, prefix, body, call.nowMs) };
    case "watch":
      return {
        type: "application/octet-stream",
        heartbeat: new Uint8Array(4),
        open: (signal) => watch(platform, service, prefix, body, signal),
      };
    default:
      throw badRequest(`Cannot serve ${quote(method)}: KV Connect has snapshot_read, atomic_write and watch`);
  }
}

function metadata({ database, token, body, nowMs }: Call): string {
  let offered: unknown;
  try {
    offered = JSON.parse(new TextDecoder().decode(body))?.supportedVersions;
  } catch {
    throw badRequest('Cannot read the body: it must be JSON, such as {"supportedVersions":[3]}');
  }
  const version = versions.find((version) => Array.isArray(offered) && offered.includes(version));
  if (version === undefined) {
    throw badRequest("Cannot serve this client: it must support version 2 or 3 of KV Connect");
  }
  const digits = toHex(sha256(database).subarray(0, 16));
  return JSON.stringify({
    version,
    databaseId: digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-"),
    endpoints: [
      { url: `./${database}`, consistency: "strong" },
      { url: `./${database}${eventualSuffix}`, consistency: "eventual" },
    ],
    // Clients refuse an empty token.
    token: token || "none",
    expiresAt: new Date(nowMs + metadataValidMs).toISOString(),
  });
}

/** Clients repeat a request after every 5xx and after no 4xx, so only what is safe and useful to repeat gets 503. */
export function statusOf({ code, outcome, retryable }: CarillonError): number {
  if (outcome !== "none") return 409;
  if (retryable || ["closed", "unreachable", "compacted"].includes(code)) return 503;
  const { status } = problems[code];
  return status < 500 ? status : 400;
}
