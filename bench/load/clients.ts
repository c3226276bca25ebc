/** Connects load clients to one node, in the protocol of its system. */
import type { Connect, Endpoint, OnResponse, Send } from "../protocols/client.ts";
import { connectHttp1 } from "../protocols/http1.ts";
import { connectHttp2 } from "../protocols/http2.ts";
import { type Operation, type Template, template, type Work } from "../protocols/request.ts";
import { connectNats } from "../systems/nats.ts";
import { connectZooKeeper } from "../systems/zookeeper.ts";

const own: Partial<Record<Work["dialect"], Connect>> = {
  nats: connectNats,
  zookeeper: connectZooKeeper,
};

/** `connections` is the number of HTTP/2 connections that the clients share. */
export async function connectClients(
  work: Omit<Work, "operation">,
  target: Endpoint,
  { clients, connections }: { readonly clients: number; readonly connections: number },
  onResponse: OnResponse,
): Promise<Send> {
  if (work.transport === "own") return await own[work.dialect]!(target, clients, work.valueBytes, onResponse);
  const templates = new Map<Operation, Template>();
  const request = (operation: Operation, key: number): Template => {
    let known = templates.get(operation);
    if (known === undefined) {
      known = template(
        { ...work, operation, ...target.token && { token: target.token } },
        `${target.host}:${target.port}`,
        target.ca !== undefined,
      );
      templates.set(operation, known);
    }
    known.setKey(key);
    return known;
  };
  if (work.transport === "h1") {
    const all = await Promise.all(
      Array.from(
        { length: clients },
        (_, client) =>
          connectHttp1(target.host, target.port, (status) => onResponse(client, status), target.ca),
      ),
    );
    return (client, operation, key) => all[client]!.send(request(operation, key).head);
  }
  const shared = await Promise.all(
    Array.from({ length: Math.min(connections, clients) }, () => connectHttp2(target, onResponse)),
  );
  return (client, operation, key) => shared[client % shared.length]!.send(client, request(operation, key));
}
