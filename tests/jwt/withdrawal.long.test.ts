/** Every way to withdraw a JWT ends every kind of open request, at the node that has the data and at one that forwards. */
import { afterAll, expect, test } from "bun:test";
import { Watch } from "../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../edge/protocols/facades/protobuf.ts";
import { grants, root, sender, statusOf } from "../edge/security/credentials/callers.ts";
import { failure } from "../harness/failure.ts";
import { claims, jwksOf, newSigner, serveKeys } from "../harness/provider.ts";
import { startRegional } from "../harness/regional_cluster.ts";
import { until } from "../harness/until.ts";

const [signer, successor] = await Promise.all([newSigner("one"), newSigner("two")]);
// The group ap has all data of this test.
const cluster = await startRegional({
  regions: { ap: 1, us: 1 },
  // The etcd client and the provider of keys use real sockets.
  simulation: false,
  options: () => ({ token: root, etcd: { host: "127.0.0.1", port: 0 } }),
});
afterAll(() => cluster[Symbol.asyncDispose]());
const home = cluster.node("ap1");
await home.log("jobs").create({ group: "ap" });
await home.kv.lock("held");

test.each(["rotated", "emptied", "removed", "changed", "revoked", "narrowed", "expired"] as const)(
  "%s",
  async (way) => {
    await using provider = await serveKeys(signer);
    const terms = { ...claims, aud: way, jwks: provider.url, grants: grants("cluster admin") };
    const { admin } = home;
    await admin.createIssuer(way, terms);
    const token = await signer.sign({ aud: way });
    const open = new Set<string>();
    const track = (name: string, ended: Promise<unknown>): void => {
      open.add(name);
      void ended.catch(() => {}).then(() => open.delete(name));
    };
    const refusals: Promise<string>[] = [];
    for (const name of cluster.names) {
      const url = cluster.url(name);
      const polls = [
        "GET /v1/kv/a?",
        "GET /v1/kv/a?node=ap1&",
        "GET /v1/logs/jobs/records?",
        "POST /v1/logs/jobs/consumers/c/take?",
      ];
      for (const poll of polls) {
        refusals.push(
          sender(url, token)(`${poll}wait=60s`).then(async (response) => (await response.json()).code),
        );
      }
      refusals.push(failure((await cluster.client(name, token)).kv.lock("held")).then(({ code }) => code));
      const streams: readonly (readonly [string, BodyInit?])[] = [
        [`${url}/v1/watch`],
        [`${url}/v1/watch?prefix=a`],
        [`${url}/v1/watch?prefix=a&node=ap1`],
        [`${url}/v1/logs/jobs/records?follow`],
        [`${url}/v1/deliveries?groups=ap`],
        [`${url}/v1/events`],
        [`${url}/v1/deno/app/watch`, pb.encode(Watch, { keys: [{ key: Uint8Array.of(2, 97, 0) }] }).slice()],
        [`${cluster.node(name).etcdUrl}/v3/watch`, '{"create_request":{"key":"YQ=="}}'],
      ];
      for (const [target, body] of streams) {
        const headers = { authorization: `Bearer ${token}`, accept: "text/event-stream" };
        const response = await fetch(target, { headers, ...body && { method: "POST", body } });
        expect([target, response.status]).toEqual([target, 200]);
        track(
          target,
          (async () => {
            // etcd cancels a watch that has lost its right, and keeps the stream for other watches.
            for await (const chunk of response.body!) {
              if (Buffer.from(chunk).includes('"canceled":true')) return;
            }
          })(),
        );
      }
    }
    await home.kv.get("a");
    expect(open.size).toBe(16);

    const replace = (change: object): Promise<unknown> =>
      admin.createIssuer(way, { ...terms, ...change }, { replace: true });
    const publish = async (respond: () => Response): Promise<void> => {
      provider.respond = respond;
      // An unknown key makes a node fetch the JWKS before it is due.
      const next = await successor.sign({ aud: way });
      for (const name of cluster.names) await statusOf(sender(cluster.url(name), next)("GET /v1/whoami"));
    };
    await {
      rotated: () => publish(jwksOf(successor)),
      emptied: () => publish(jwksOf()),
      removed: () => admin.revokeCredential(way),
      changed: () => replace({ jwks: undefined, keys: [successor.jwk] }),
      revoked: () => admin.revokeCredential(way, { subject: "ada" }),
      narrowed: () => replace({ grants: grants("keys other=read") }),
      expired: () => replace({ validMs: 200 }),
    }[way]();
    await until(() => `these end: ${[...open]}`, () => open.size === 0);
    expect(await Promise.all(refusals)).toEqual(
      refusals.map(() => way === "narrowed" ? "forbidden" : "unauthenticated"),
    );
    await admin.revokeCredential(way);
  },
);
