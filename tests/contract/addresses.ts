/** Nodes that listen on all interfaces, and peers that have IPv4 addresses only, or IPv6 addresses only. */
import type { NodeId } from "../../core/ids.ts";
import type { Message } from "../../core/message.ts";
import { parseTopology } from "../../core/topology.ts";
import type { Link } from "../../edge/network/link/link.ts";
import { type LinkDriver, openLink } from "../../edge/network/link/open.ts";
import { type RunningNode, startNode } from "../../edge/node/start_node.ts";
import type { Runtime } from "../../edge/runtime.ts";
import { freePorts } from "../harness/ports.ts";
import { testIdentity } from "../harness/identity.ts";
import { elapse, until } from "../harness/until.ts";
import { equal, ok, test } from "./check.ts";

export function addresses(runtime: Runtime): void {
  for (const driver of ["h2", "udp", "auto"] satisfies LinkDriver[]) {
    test(`addresses: over ${driver} a node on all interfaces and one on IPv4 alone reach each other`, () =>
      crossing(runtime, driver, "127.0.0.1"));
    test(`addresses: over ${driver} a node on all interfaces and one on IPv6 alone reach each other`, () =>
      crossing(runtime, driver, "::1"));
  }
  test("addresses: three nodes with only IPv6 addresses become ready", () => ready(runtime));
}

const topology = parseTopology({ nodes: [{ name: "a" }, { name: "b" }] });
const message: Message = { kind: "ask", group: 1, request: 7 };
/** Some runtimes give an address a socket of its own after 100 datagrams. */
const messagesSent = 150;

interface End {
  readonly link: Link;
  readonly port: string;
  readonly heard: Message[];
  readonly notices: string[];
  readonly moves: string[];
}

async function end(runtime: Runtime, driver: LinkDriver, self: NodeId, host: string): Promise<End> {
  const heard: Message[] = [];
  const notices: string[] = [];
  const moves: string[] = [];
  const link = await openLink(driver, {
    runtime,
    topology,
    identity: testIdentity(runtime.cryptography, topology, self),
    listen: { host, port: 0 },
    trace: (_, event) => {
      if (event.kind === "migration_state_updated") moves.push(event.host);
    },
  }, {
    onMessage: (_, message) => heard.push(message),
    onUnreachable: () => {},
    onNotice: (sentence) => notices.push(sentence),
  });
  return { link, port: link.address.slice(link.address.lastIndexOf(":") + 1), heard, notices, moves };
}

async function crossing(runtime: Runtime, driver: LinkDriver, host: string): Promise<void> {
  const [all, one] = [await end(runtime, driver, 1, "::"), await end(runtime, driver, 2, host)];
  const literal = host.includes(":") ? `[${host}]` : host;
  const exchange = async (from: End, to: NodeId, by: End): Promise<void> => {
    for (let sent = 0; sent < messagesSent; sent++) {
      from.link.send({ to: [to], message });
      await elapse(0, "messages that are sent in one tick share a datagram");
    }
    await until("all have come", () => by.heard.length === messagesSent);
  };
  // Only the node on all interfaces connects, until the other has received its messages.
  all.link.open(2, `${literal}:${one.port}`);
  await until("it is connected", () => all.link.stats()[0]!.connectedSince !== null);
  await exchange(all, 2, one);
  one.link.open(1, `${literal}:${all.port}`);
  await until("the other is, too", () => one.link.stats()[0]!.connectedSince !== null);
  await exchange(one, 1, all);
  if (driver !== "h2") {
    equal([all, one].map(({ link }) => link.stats()[0]!.udp?.state), ["open", "open"], "states of UDP");
  }
  equal([...all.moves, ...one.moves], [], "addresses that a peer seems to have moved to");
  equal([...all.notices, ...one.notices], []);
  await Promise.all([all.link.close(), one.link.close()]);
}

async function ready(runtime: Runtime): Promise<void> {
  const ports = await freePorts(3);
  const three = parseTopology({
    cluster: "contract",
    nodes: ports.map((port, index) => ({ name: `n${index + 1}`, link: `[::1]:${port}` })),
  });
  const fatal: string[] = [];
  const nodes = await Promise.all(ports.map((port, index): Promise<RunningNode> =>
    startNode({
      runtime,
      topology: three,
      self: index + 1,
      durability: "memory",
      link: { host: "::", port },
      identity: testIdentity(runtime.cryptography, three, index + 1),
      log: () => {},
      onFatal: (error) => fatal.push(error.message),
    })
  ));
  await until(
    "all follow one coordinator",
    () => nodes.every((node) => node.view().groups[0]!.coordinator !== 0),
  );
  ok(fatal.length === 0, fatal.join());
  await Promise.all(nodes.map((node) => node.close()));
}
