/** Addresses as people write them, and as sockets report them. */
import { expect, test } from "bun:test";
import { canonicalHost } from "../../../../../edge/runtime/addresses.ts";
import type { TraceEvent } from "../../../../../edge/network/link/udp/trace.ts";
import { ask, node } from "../kit.ts";
import { until } from "../../../../harness/until.ts";

test("an address is written the way a socket reports it", () => {
  const written = {
    "127.0.0.1": "127.0.0.1",
    "::1": "::1",
    "0:0:0:0:0:0:0:1": "::1",
    "2001:DB8::0:1": "2001:db8::1",
    "::ffff:192.0.2.1": "192.0.2.1",
    "fe80::1%eth0": "fe80::1%eth0",
  };
  expect(Object.keys(written).map(canonicalHost)).toEqual(Object.values(written));
});

test("a peer whose address is written in another way need not prove it", async () => {
  const events: TraceEvent[] = [];
  const listen = { host: "::1", port: 0 };
  const a = await node(1, { driver: "udp", listen, trace: (_, event) => events.push(event) });
  const b = await node(2, { driver: "udp", listen });
  a.link.open(2, b.link.address.replace("::1", "0:0:0:0:0:0:0:1"));
  const received = (): number => events.filter(({ kind }) => kind === "packet_received").length;
  for (let request = 1; request <= 10; request++) {
    const before = received();
    a.link.send({ to: [2], message: ask(request) });
    await until("it has come", () => b.heard.length === request);
    await until("a packet has come back", () => received() > before);
  }
  expect(received()).toBeGreaterThan(0);
  expect(events.filter(({ kind }) => kind === "migration_state_updated")).toEqual([]);
});
