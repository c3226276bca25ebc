/** Whole nodes forward requests over their links: what is visible on the way, and who is called. */
import { expect } from "bun:test";
import { createServer } from "node:net";
import { newNodeKey, open } from "../../../../mod.ts";
import { freePorts } from "../../../harness/ports.ts";
import { ask, forwardedRequests, secrets, secretsIn, startForwarding } from "../../../harness/forwarding.ts";
import { slow } from "../../../harness/slow.ts";
import { until } from "../../../harness/until.ts";
import { Wiretap } from "./wiretap.ts";

const path = `/v1/kv/${secrets.key}`;

/** Forwards every kind of request, and returns what the nodes have sent to each other. */
async function record(driver: "auto" | "udp", isEncrypted: boolean): Promise<Wiretap> {
  const tap = new Wiretap();
  await using cluster = await startForwarding({
    simulation: { isEncrypted },
    runtime: tap.attach,
    options: () => ({ links: { driver } }),
  });
  for (const [what, send, contains] of forwardedRequests(cluster, "n3")) {
    const response = await send();
    expect([what, response.ok, response.headers.get("carillon-via")]).toEqual([what, true, "n3"]);
    expect(await response.text()).toContain(contains);
  }
  // Two hops, and a call that n3 makes as a client of n1.
  const twice = await ask(cluster, "n3", `${path}?node=n2`);
  expect([await twice.text(), twice.headers.get("carillon-via")]).toEqual([secrets.value, "n3, n2"]);
  expect(await (await ask(cluster, "n3", "/v1/backup")).text()).toContain(secrets.value);
  return tap;
}

for (const [driver, wires] of [["auto", ["link tcp", "link udp"]], ["udp", ["link udp"]]] as const) {
  slow.test(`with the driver ${driver}, no token, key or value is visible between nodes`, async () => {
    const tap = await record(driver, true);
    expect([secretsIn(tap.flows), tap.wires]).toEqual([[], [...wires]]);
    // The tap does see them if the simulation leaves out the encryption.
    expect(secretsIn((await record(driver, false)).flows)).toEqual(["token", "key", "value"]);
  });
}

slow.test("an invitation does not make a node call the invited addresses", async () => {
  const [mockPort, link] = await freePorts(2);
  let connections = 0;
  const mock = createServer((socket) => {
    connections++;
    socket.on("error", () => {}).end("HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\ninternal");
  });
  await new Promise<void>((resolve) => mock.listen(mockPort, "127.0.0.1", resolve));
  const address = `127.0.0.1:${mockPort}`;
  const { privateKey, publicKey } = newNodeKey();
  const topology = { nodes: [{ name: "n1", link: `127.0.0.1:${link}` }] };
  const node = await open({ topology, self: "n1", privateKey, keys: { n1: publicKey } });
  try {
    await node.admin.inviteNode("guest", { http: `http://${address}`, link: address });
    await until("the node has adopted the change", async () => (await node.status()).nodes.length === 2);
    const answers = await Promise.all(["GET", "PUT"].map(async (method) => {
      const url = "http://localhost/v1/kv/k?node=guest";
      return await (await node.fetch(new Request(url, { method }))).json();
    }));
    for (const answer of answers) {
      expect(answer).toMatchObject({ status: 502, code: "unreachable", outcome: "none" });
      expect(answer.detail).toStartWith("Cannot get a response from node guest: there is no link to it");
    }
    expect(connections).toBe(0);
    // The mock would have noticed.
    expect([await (await fetch(`http://${address}`)).text(), connections]).toEqual(["internal", 1]);
  } finally {
    await node.close();
    mock.close();
  }
});
