/**
 * Clients of the etcd and Deno KV adapters, which get, put and compare-and-set one key. Its history must be linearizable.
 * They trust what the protocol's errors say: a write that was refused must never be seen.
 */
import * as deno from "../../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../../edge/protocols/facades/protobuf.ts";
import { neverSent } from "../../../edge/requests/failure.ts";
import type { Pass } from "../../../edge/requests/send.ts";
import type { RegisterOperation, RegisterRequest } from "../../harness/register.ts";
import { demandLinearizable, Turns } from "../check/linearizable.ts";
import type { Code } from "../check/facts.ts";
import type { Client } from "../client.ts";
import { urlOf } from "../fronts.ts";
import type { Kit, Users } from "./kit.ts";

/** With more operations, the search takes too long. */
const operationsMax = 200;

/** What a read has found. `stamp` names the version in a comparison. */
interface Found {
  readonly value: string | null;
  readonly stamp: string;
}

interface Message {
  readonly path: string;
  readonly body: Uint8Array | string;
}

export interface Protocol {
  readonly port: "http" | "etcd";
  /** The prefix of its keys in the store, which move together. */
  readonly keys: string;
  readonly read: Message;
  found(response: Uint8Array): Found;
  /** With `before`, only if the key is still as it was found. */
  write(value: string, before: Found | null): Message;
  isWritten(response: Uint8Array): boolean;
  /** Whether a write that has failed with this response may have been applied. */
  isUnknown(status: number, response: Uint8Array): boolean;
  /** `internal` for an error that these clients should never get. */
  codeOf(status: number, response: Uint8Array): Code;
  /** The kind of Carillon's reason. */
  kindOf(headers: Headers, response: Uint8Array): string | null | undefined;
}

const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);
const etcdKey = btoa("register");
const denoKey = new TextEncoder().encode("\x02register\0");

/** In etcd's protocol, these exact texts are the error codes. */
const etcdCodes: Readonly<Record<string, Code>> = {
  "etcdserver: request timed out": "unavailable",
  "etcdserver: no leader": "unavailable",
  "etcdserver: server stopped": "closed",
  "etcdserver: too many requests": "overloaded",
  "etcdserver: mvcc: database space exceeded": "disk-full",
};

export const protocols: Readonly<Record<"etcd" | "deno", Protocol>> = {
  etcd: {
    port: "etcd",
    keys: "etcd/",
    read: { path: "/v3/kv/range", body: JSON.stringify({ key: etcdKey }) },
    found(response) {
      const [entry] = JSON.parse(textOf(response)).kvs ?? [];
      return { value: entry ? atob(entry.value) : null, stamp: entry?.mod_revision ?? "0" };
    },
    write(value, before) {
      const put = { key: etcdKey, value: btoa(value) };
      if (before === null) return { path: "/v3/kv/put", body: JSON.stringify(put) };
      const compare = [{ key: etcdKey, target: "MOD", mod_revision: before.stamp }];
      return { path: "/v3/kv/txn", body: JSON.stringify({ compare, success: [{ request_put: put }] }) };
    },
    isWritten: (response) => JSON.parse(textOf(response)).succeeded === true,
    isUnknown: (_, response) => JSON.parse(textOf(response)).message === "etcdserver: request timed out",
    codeOf: (_, response) => etcdCodes[JSON.parse(textOf(response)).message] ?? "internal",
    kindOf: (_, response) => JSON.parse(textOf(response)).kind,
  },
  deno: {
    port: "http",
    keys: "deno/world/",
    read: {
      path: "/v1/deno/world/snapshot_read",
      body: pb.encode(deno.SnapshotRead, { ranges: [{ start: denoKey, end: Uint8Array.of(3), limit: 1 }] }),
    },
    found(response) {
      const [entry] = pb.decode(deno.SnapshotReadOutput, response).ranges[0]!.values;
      return {
        value: entry ? textOf(entry.value) : null,
        stamp: Buffer.from(entry?.versionstamp ?? []).toString("hex"),
      };
    },
    write: (value, before) => ({
      path: "/v1/deno/world/atomic_write",
      body: pb.encode(deno.AtomicWrite, {
        checks: before === null ? [] : [{ key: denoKey, versionstamp: Buffer.from(before.stamp, "hex") }],
        mutations: [{
          key: denoKey,
          type: deno.mutationTypes.set,
          value: { data: new TextEncoder().encode(value), encoding: deno.encodings.bytes },
        }],
      }),
    }),
    isWritten: (response) => pb.decode(deno.AtomicWriteOutput, response).status === deno.success,
    isUnknown: (status) => status === 409,
    codeOf: (status) => status === 409 || status === 503 ? "unavailable" : "internal",
    kindOf: (headers) => headers.get("carillon-kind"),
  },
};

export class Adapter implements Users {
  readonly #kit: Kit;
  readonly #name: keyof typeof protocols;
  readonly #protocol: Protocol;
  readonly #pass: Pass;
  readonly #history: RegisterOperation[] = [];
  readonly #turns = new Turns();
  #values = 0;

  constructor(kit: Kit, name: keyof typeof protocols) {
    this.#kit = kit;
    this.#name = name;
    this.#protocol = protocols[name];
    this.#pass = kit.world.fronts.pass();
  }

  begin(count: number): Promise<void>[] {
    const { safetyMs } = this.#kit.world.plan;
    return Array.from({ length: count }, async (_, index) => {
      const client = this.#kit.client(`${this.#name} client ${index + 1}`);
      while (!client.closing && this.#history.length < operationsMax) {
        await client.pause(Math.min(safetyMs, 6_000) / 40);
        using _ = this.#turns.begin(client.now);
        client.moveOn();
        const chance = client.prng.unit();
        const found = chance < 0.6 ? await this.#get(client) : null;
        if (chance > 0.3) await this.#write(client, found);
        // Under a lease, only a read that follows at once at another node can be stale.
        if (client.prng.chance(0.5)) continue;
        client.moveOn();
        await this.#get(client);
      }
    });
  }

  async finish(client: Client): Promise<void> {
    while (await this.#get(client) === null) await client.pause(20);
  }

  checkSoFar(): void {
    demandLinearizable(this.#kit.world, this.#protocol.keys, this.#history, this.#turns.completeUntil);
  }

  check(): void {
    demandLinearizable(this.#kit.world, this.#protocol.keys, this.#history);
  }

  async #get(client: Client): Promise<Found | null> {
    const calledAt = client.now;
    const response = await this.send(client, this.#protocol.read);
    if (typeof response === "string") return null;
    const found = this.#protocol.found(response);
    const answer = { kind: "value", value: found.value } as const;
    this.#history.push({
      client: client.name,
      request: { kind: "get" },
      answer,
      calledAt,
      answeredAt: client.now,
    });
    return found;
  }

  async #write(client: Client, before: Found | null): Promise<void> {
    const [value, calledAt] = [`v${++this.#values}`, client.now];
    const request: RegisterRequest = before === null
      ? { kind: "put", value }
      : { kind: "cas", expected: before.value, value };
    const response = await this.send(client, this.#protocol.write(value, before));
    if (response === "none") return;
    const answer = response === "unknown"
      ? null
      : { kind: before === null || this.#protocol.isWritten(response) ? "written" : "refused" } as const;
    this.#history.push({ client: client.name, request, answer, calledAt, answeredAt: client.now });
  }

  /** Resolves to the body of a successful response, or else to the outcome. */
  async send(client: Client, { path, body }: Message): Promise<Uint8Array | "none" | "unknown"> {
    const { world } = this.#kit;
    const { token } = world.fronts;
    const timeout = new AbortController();
    const alarm = world.loop.queue.after(client.timeoutMs, () => timeout.abort());
    const outgoing = {
      method: "POST",
      headers: token === undefined ? {} : { authorization: `Bearer ${token}` },
      body,
      signal: timeout.signal,
    };
    const attempt = { who: `${client.name} at n${client.node}`, calledAt: client.now };
    let [status, headers, bytes] = [0, new Headers(), new Uint8Array()];
    try {
      const response = await this.#pass(urlOf(client.node, this.#protocol.port) + path, outgoing);
      [status, headers, bytes] = [
        response.status,
        response.headers,
        new Uint8Array(await response.arrayBuffer()),
      ];
    } catch (error) {
      const code = timeout.signal.aborted ? "timeout" : "unreachable";
      world.answered(client, this.#name, code);
      world.errors.judge(attempt, { code, message: String(error) });
      return neverSent(error) ? "none" : "unknown";
    } finally {
      world.loop.queue.cancel(alarm);
    }
    world.answered(client, this.#name, status === 200 ? "ok" : `status ${status}`);
    if (status === 200) return bytes;
    world.errors.judge(attempt, {
      code: this.#protocol.codeOf(status, bytes),
      message: `${status} ${textOf(bytes)}`,
      facts: { because: { kind: this.#protocol.kindOf(headers, bytes) } },
    });
    return this.#protocol.isUnknown(status, bytes) ? "unknown" : "none";
  }
}
