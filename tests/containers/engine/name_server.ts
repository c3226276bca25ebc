/** A stand-in for the cluster's DNS, whose image cannot be pulled. It resolves the names of the pods of StatefulSets. */
import { createSocket } from "node:dgram";

interface Pod {
  readonly metadata: { readonly namespace: string };
  readonly spec: { readonly hostname?: string; readonly subdomain?: string };
  readonly status: { readonly podIP?: string };
}

const headerBytes = 12;
const typeA = 1;
const ttlSeconds = 5;

async function addressOf(name: string): Promise<string | undefined> {
  // Version 0 is served from the API server's cache.
  const response = await fetch("https://127.0.0.1:6443/api/v1/pods?resourceVersion=0", {
    headers: { authorization: "Bearer admin" },
  });
  const { items } = await response.json() as { items: Pod[] };
  return items.find(({ spec, metadata }) =>
    name === `${spec.hostname}.${spec.subdomain}.${metadata.namespace}.svc.cluster.local`
  )?.status.podIP;
}

/** RFC 1035, section 4.1. */
async function respond(query: Buffer): Promise<Buffer> {
  const labels: string[] = [];
  let at = headerBytes;
  for (; query[at]! > 0; at += query[at]! + 1) {
    labels.push(query.toString("latin1", at + 1, at + 1 + query[at]!));
  }
  const address = await addressOf(labels.join("."));
  // The record refers to the name in the question, and is of class IN.
  const record = address !== undefined && query.readUInt16BE(at + 1) === typeA
    ? [0xc0, headerBytes, 0, typeA, 0, 1, 0, 0, 0, ttlSeconds, 0, 4, ...address.split(".").map(Number)]
    : [];
  const header = Buffer.alloc(headerBytes);
  query.copy(header, 0, 0, 2);
  // An authoritative response, with the code NXDOMAIN or NOERROR.
  header.writeUInt16BE(address === undefined ? 0x8583 : 0x8580, 2);
  header.writeUInt16BE(1, 4);
  header.writeUInt16BE(record.length > 0 ? 1 : 0, 6);
  return Buffer.concat([header, query.subarray(headerBytes, at + 5), Buffer.from(record)]);
}

const socket = createSocket("udp4");
socket.on("message", (query, { port, address }) => {
  respond(query).then((response) => socket.send(response, port, address), console.error);
});
socket.bind(53, "10.99.0.1");
