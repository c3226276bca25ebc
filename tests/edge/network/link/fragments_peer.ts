/**
 * One end of a UDP link, in a network namespace. Arguments: its node id, and the hosts of nodes 1 and 2. Both send
 * proposals. Node 1 then prints its datagram size and how many datagrams its kernel has fragmented.
 */
import { runtime } from "#runtime";
import { readFileSync } from "node:fs";
import { parseTopology } from "../../../../core/topology.ts";
import { openLink } from "../../../../edge/network/link/open.ts";
import { testIdentity } from "../../../harness/identity.ts";
import { until } from "../../../harness/until.ts";

const self = Number(process.argv[2]);
const other = 3 - self;
const [host, far] = [self, other].map((node) => process.argv[2 + node]!) as [string, string];
const topology = parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] });
const identity = testIdentity(runtime.cryptography, topology, self);
let received = 0;
const send = (): void => {
  const batches = [{ origin: 1, sequence: received + 1, count: 1, bytes: new Uint8Array(50_000) }];
  link.send({ to: [other], message: { kind: "propose", group: 1, batches } });
};
const link = await openLink("udp", { runtime, topology, identity, listen: { host, port: 4101 } }, {
  onMessage: () => (received++, send()),
  onUnreachable: () => {},
  onNotice: () => {},
});
link.open(other, far.includes(":") ? `[${far}]:4101` : `${far}:4101`);
process.stdin.on("end", () => process.exit()).resume();
if (self === 1) {
  await until("the link is open", () => link.stats()[0]!.connectedSince !== null);
  send();
  await until("proposals have travelled both ways", () => received >= 50);
  const [names, counts] = readFileSync("/proc/net/snmp", "latin1").split("\n").map((line) => line.split(" "));
  const fragmented = Number(counts![names!.indexOf("FragOKs")]) +
    Number(/Ip6FragOKs\s+(\d+)/.exec(readFileSync("/proc/net/snmp6", "latin1"))![1]);
  console.log(JSON.stringify({ mtuBytes: link.stats()[0]!.mtuBytes, fragmented }));
  process.exit();
}
