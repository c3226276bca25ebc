/**
 * Runs calls at other nodes, for data that this node does not replicate. They are HTTP API requests with the caller's
 * own token, so the serving node authenticates and authorizes them again.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Carillon } from "../../services/api.ts";
import type { BackupOptions } from "../../services/backup/backup.ts";
import type { CommandEvent, CommandOptions } from "../../services/stream/commands.ts";
import { baseOf, connect } from "../client.ts";
import { failureOf, problemOf } from "../client/failure.ts";
import { type Answer, sendBy } from "../client/send.ts";
import { eventsOf } from "../client/sse.ts";
import type { PassToNode } from "./addresses.ts";
import type { Caller } from "./caller.ts";
import { hopHeader } from "./routing.ts";
import type { Backend, BackupFile } from "./service.ts";

interface Sender {
  readonly nodeName: string;
  readonly pass: PassToNode;
  readonly lostWith: ((url: string) => CarillonError | null) | undefined;
}

type OnRevoked = (caller: Caller, revoked: () => void) => () => void;

export class Remotes {
  readonly #local: (caller: Caller) => Backend;
  readonly #sender: Sender;
  /** By token and URLs. A client is closed when its token expires or is revoked. */
  readonly #clients = new Map<string, Carillon>();
  readonly #onRevoked: OnRevoked;
  readonly #unwatch = new Set<() => void>();
  #isClosed = false;

  constructor(local: (caller: Caller) => Backend, sender: Sender, onRevoked: OnRevoked) {
    this.#onRevoked = onRevoked;
    this.#local = local;
    this.#sender = sender;
  }

  backend(urls: readonly string[], caller: Caller): Backend {
    const client = this.#client(urls, caller);
    const { status, telemetry, admin, linearizablePosition } = this.#local(caller);
    return {
      kv: client.kv,
      log: (name) => client.log(name),
      txn: () => client.txn(),
      logs: (options) => client.logs(options),
      append: (...args) => client.append(...args),
      multicast: (...args) => client.multicast(...args),
      deliveries: (...args) => client.deliveries(...args),
      commands: (groups, options) => commands(client, groups, options),
      backup: (options) => backup(client, options),
      // These are about the node that is called, and are never routed.
      status,
      telemetry,
      admin,
      linearizablePosition,
    };
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const unwatch of this.#unwatch) unwatch();
    await Promise.all(Array.from(this.#clients.values(), (client) => client.close()));
  }

  #client(urls: readonly string[], caller: Caller): Carillon {
    const token = caller.forwardingToken ?? caller.token;
    const key = JSON.stringify([token, caller.token, caller.name, urls]);
    const known = this.#clients.get(key);
    if (known !== undefined) return known;
    if (this.#isClosed) throw new CarillonError("closed", "Cannot forward this request: the node is closing");
    const { nodeName, pass, lostWith } = this.#sender;
    // The longest first, because one address may be a prefix of another.
    const nodes = urls.map((address) => ({ address, base: baseOf(address) }))
      .sort((a, b) => b.base.length - a.base.length);
    // The URLs are sorted by distance already, and it is for the caller's own client to back off.
    const options = { nearest: false, backOff: false, ...token !== null && { token } };
    const client = connect(urls, options, (url, outgoing) => {
      const { address, base } = nodes.find(({ base }) => url.startsWith(`${base}/`))!;
      const lost = lostWith?.(address);
      if (lost) return Promise.reject(lost);
      return pass(address, url.slice(base.length), {
        ...outgoing,
        headers: { ...outgoing.headers, [hopHeader]: nodeName },
      });
    }, { isDirect: true });
    this.#clients.set(key, client);
    let unwatch = (): void => {};
    unwatch = this.#onRevoked(caller, () => {
      this.#unwatch.delete(unwatch);
      this.#clients.delete(key);
      void client.close();
    });
    this.#unwatch.add(unwatch);
    return client;
  }
}

async function* commands(
  client: Carillon,
  groups: readonly string[],
  { after, everyMs, signal, onBegin }: CommandOptions = {},
): AsyncGenerator<CommandEvent> {
  const query = new URLSearchParams({ groups: groups.join() });
  if (after !== undefined) query.set("after", after);
  if (everyMs !== undefined) query.set("every", `${everyMs}ms`);
  const response = await get(client, `/v1/order?${query}`, { accept: "text/event-stream" }, signal);
  if (after === undefined) onBegin?.(response.header("carillon-position")!);
  for await (const { event, data } of eventsOf(chunksOf(response, signal))) {
    if (event === "problem") throw problemOf(data, false) ?? interrupted(signal);
    yield JSON.parse(data) as CommandEvent;
  }
  throw interrupted(signal);
}

async function backup(client: Carillon, options: BackupOptions = {}): Promise<BackupFile> {
  const { partial, timeoutMs, signal } = options;
  const headers: Record<string, string> = timeoutMs === undefined
    ? {}
    : { "carillon-timeout": `${timeoutMs}ms` };
  const response = await get(client, partial ? "/v1/backup?partial" : "/v1/backup", headers, signal);
  return {
    position: response.header("carillon-position")!,
    isPartial: response.header("carillon-partial") !== null,
    chunks: () => chunksOf(response, signal),
    close: () => void response.discard(),
  };
}

/** For the streams that the client has no method for. Throws the error of a response that is not 200. */
async function get(
  client: Carillon,
  path: string,
  headers: Readonly<Record<string, string>>,
  signal: AbortSignal = new AbortController().signal,
): Promise<Answer> {
  const send = sendBy(async (url, { headers, signal }) =>
    await client.fetch(new Request(url, { headers, signal }))
  );
  const response = await send(`http://localhost${path}`, { method: "GET", headers, signal });
  if (response.status !== 200) throw failureOf(response, await response.bytes(), false);
  return response;
}

async function* chunksOf(response: Answer, signal: AbortSignal | undefined): AsyncGenerator<Uint8Array> {
  try {
    yield* response.chunks();
  } catch (cause) {
    throw interrupted(signal, cause);
  }
}

function interrupted(signal: AbortSignal | undefined, cause?: unknown): CarillonError {
  return signal?.aborted
    ? new CarillonError("cancelled", "Cannot continue this stream: the caller cancelled it")
    : new CarillonError("unreachable", "Cannot continue this stream: the connection to its node was lost", {
      retryable: true,
      cause,
    });
}
