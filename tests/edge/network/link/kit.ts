/** Test links within one process: three nodes that list each other and record what they receive. */
import { afterEach } from "bun:test";
import { runtime } from "#runtime";
import type { NodeId } from "../../../../core/ids.ts";
import type { Message } from "../../../../core/message.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { StreamInitiator } from "../../../../edge/network/link/http2/handshake.ts";
import { headerNames } from "../../../../edge/network/link/requests.ts";
import type { Identity } from "../../../../edge/network/link/keys/identity.ts";
import type { Lane, Link, LinkOptions } from "../../../../edge/network/link/link.ts";
import { type LinkDriver, openLink } from "../../../../edge/network/link/open.ts";
import { streamPath } from "../../../../edge/network/link/http2/server.ts";
import type { Clock, Runtime } from "../../../../edge/runtime.ts";
import { testIdentity } from "../../../harness/identity.ts";
import { elapse } from "../../../harness/until.ts";

export const topology = parseTopology({
  cluster: "tests",
  nodes: [{ name: "a" }, { name: "b" }, { name: "c" }],
});

export interface TestNode {
  readonly link: Link;
  readonly identity: Identity;
  readonly heard: { readonly from: number; readonly message: Message }[];
  readonly unreachable: number[];
  readonly notices: string[];
}

const closers: (() => Promise<void>)[] = [];

/** To be done after the test. */
export function closing(close: () => Promise<void>): void {
  closers.push(close);
}

afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

/** Over HTTP/2 if no driver is named. */
export async function node(
  self: NodeId,
  { driver, ...options }: Partial<LinkOptions> & { readonly driver?: LinkDriver } = {},
): Promise<TestNode> {
  const peerNode: Omit<TestNode, "link" | "identity"> = { heard: [], unreachable: [], notices: [] };
  const identity = options.identity ?? testIdentity(runtime.cryptography, topology, self);
  const link = await openLink(driver ?? "h2", {
    runtime,
    topology,
    listen: { host: "127.0.0.1", port: 0 },
    ...options,
    identity,
  }, {
    onMessage: (from, message) => peerNode.heard.push({ from, message }),
    onUnreachable: (peer) => peerNode.unreachable.push(peer),
    onNotice: (sentence) => peerNode.notices.push(sentence),
  });
  closing(() => link.close());
  return { link, identity, ...peerNode };
}

export function joinUp(...peerNodes: readonly TestNode[]): void {
  peerNodes.forEach((peerNode, index) => {
    peerNodes.forEach((other, at) => {
      if (at !== index) peerNode.link.open(at + 1, other.link.address);
    });
  });
}

/** Lets the event loop run once, so that a link flushes what it has queued. */
export function tick(): Promise<void> {
  return elapse(0, "one tick of the event loop");
}

/** The real runtime with a virtual clock, which moves only when `advance` is called. */
export function stepped(): { readonly runtime: Runtime; advance(ms: number): void } {
  const alarms = new Set<{ readonly at: number; readonly callback: () => void }>();
  let mono = 1;
  const clock: Clock = {
    now: () => ({ mono, wall: 0 }),
    wakeAt(at, callback) {
      const alarm = { at, callback };
      alarms.add(alarm);
      return () => void alarms.delete(alarm);
    },
    soon: runtime.clock.soon,
  };
  return {
    runtime: { ...runtime, clock: { ...runtime.clock, ...clock } },
    advance(ms) {
      mono += ms;
      for (const alarm of [...alarms]) if (alarm.at <= mono && alarms.delete(alarm)) alarm.callback();
    },
  };
}

export const ask = (request: number): Message => ({ kind: "ask", group: 1, request });
export const propose = (sequence: number, bytes: number): Message => ({
  kind: "propose",
  group: 1,
  batches: [{ origin: 2 ** 32 + 1, sequence, count: 1, bytes: new Uint8Array(bytes).fill(sequence) }],
});
export const release: Message = { kind: "release", group: 1, ballot: 65_537 };

/** A manual initiator: fetches a nonce from `peerNode`, and returns the headers of a stream request. */
export async function prepare(
  identity: Identity,
  peerNode: TestNode,
  { to = 1, lane = 0 }: { readonly to?: NodeId; readonly lane?: Lane } = {},
): Promise<{ readonly caller: StreamInitiator; readonly headers: Readonly<Record<string, string>> }> {
  const url = `http://${peerNode.link.address}${streamPath}`;
  const caller = new StreamInitiator(runtime, identity, { to, lane, url });
  const challenge = await fetch(url, { method: "POST", headers: caller.headers(null)!, body: "x" });
  return { caller, headers: caller.headers(challenge.headers.get(headerNames.nonce))! };
}
