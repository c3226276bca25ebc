/** Two ends of a real link that forward requests to each other, without the rest of a node. */
import { parseTopology } from "../../core/topology.ts";
import { PeerRequests } from "../../edge/network/forwarding/peer_requests.ts";
import type { Identity } from "../../edge/network/link/keys/identity.ts";
import type { Link } from "../../edge/network/link/link.ts";
import { type LinkDriver, openLink } from "../../edge/network/link/open.ts";
import type { Outgoing } from "../../edge/requests/send.ts";
import type { Fetch, Runtime } from "../../edge/runtime.ts";
import { testIdentity, testKey } from "./identity.ts";
import { until } from "./until.ts";

const topology = parseTopology({ nodes: [{ name: "a" }, { name: "b" }] });

export interface End {
  readonly link: Link;
  readonly requests: PeerRequests;
  /** Node n also holds the key n + 10, which is not listed. */
  readonly identity: Identity;
}

export interface Pair {
  readonly a: End;
  readonly b: End;
  /** From a to b. */
  send(path: string, outgoing?: Partial<Outgoing>): Promise<Response>;
  close(): Promise<void>;
}

/** `fetch` serves the requests at b. Null: b is still starting. */
export async function linkedPair(
  runtime: Runtime,
  driver: LinkDriver,
  fetch: Fetch | null,
  delayMs = 0,
): Promise<Pair> {
  const [a, b] = [await end(runtime, driver, 1, delayMs), await end(runtime, driver, 2, delayMs)];
  if (fetch !== null) b.requests.serveWith(fetch);
  a.link.open(2, b.link.address);
  // If both dialled at once, one UDP connection could replace the other in the middle of a test.
  await until("a is connected", () => a.link.carries(2) && b.link.counts().handshakes > 0);
  b.link.open(1, a.link.address);
  // In place of heartbeats.
  const beat = setInterval(() => {
    a.link.send({ to: [2], message: { kind: "ask", group: 1, request: 1 } });
    b.link.send({ to: [1], message: { kind: "ask", group: 1, request: 1 } });
  }, 100);
  const send: Pair["send"] = async (path, outgoing) => {
    const { signal } = new AbortController();
    return await a.requests.send(2, path, { method: "GET", headers: {}, signal, ...outgoing });
  };
  await until("the link is up", () => a.link.carries(2) && b.link.carries(1));
  return {
    a,
    b,
    send,
    async close(): Promise<void> {
      clearInterval(beat);
      for (const { requests } of [a, b]) requests.close();
      await Promise.all([a.link.close(), b.link.close()]);
    },
  };
}

async function end(runtime: Runtime, driver: LinkDriver, self: number, delayMs: number): Promise<End> {
  const { cryptography, clock } = runtime;
  const keys = [self, self + 10].map((number) => testKey(cryptography, number));
  const identity = { ...testIdentity(cryptography, topology, self), keys };
  const requests: PeerRequests = new PeerRequests({ clock, link: () => link, isSuspected: () => false });
  const link = await openLink(
    driver,
    { runtime, topology, identity, listen: { host: "127.0.0.1", port: 0 }, delayMs: () => delayMs },
    {
      onMessage: (from, message) => {
        if (message.kind === "advisory") requests.onAdvisory(from, message);
      },
      onUnreachable: () => {},
      onNotice: () => {},
      onChannel: (channel) => requests.onChannel(channel),
    },
  );
  return { link, requests, identity };
}
