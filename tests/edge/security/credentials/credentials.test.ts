/** Credentials at one node: creation, revocation, expiry, limits, and what a restricted caller gets to see. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runtime } from "#runtime";
import type { Session } from "../../../../edge/access/session.ts";
import { Tokens } from "../../../../edge/access/tokens.ts";
import { readBackup } from "../../../../edge/backups/file/content.ts";
import { connect } from "../../../../edge/client.ts";
import { checkSafety, loadConfig } from "../../../../edge/config.ts";
import { tokenEntry } from "../../../../edge/config/tokens.ts";
import { openNode } from "../../../../edge/node/open.ts";
import { AuditTrail } from "../../../../edge/security/credentials/audit.ts";
import { hashOf, newToken } from "../../../../edge/security/credentials/secret.ts";
import { credentialsKey, CredentialStore } from "../../../../edge/security/credentials/store.ts";
import { grantsOfSubject } from "../../../../edge/security/credentials/subjects.ts";
import { type CarillonWithAdmin, type LocalCarillon, open, type TokenTerms } from "../../../../mod.ts";
import { failure } from "../../../harness/failure.ts";
import { until } from "../../../harness/until.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { startNodes } from "../../protocols/http/nodes.ts";
import { grants, lastItem, root, type Send, sender, statusOf, tokenFor } from "./callers.ts";

onVirtualTime();

let node: LocalCarillon;
beforeEach(async () => {
  node = await open({ token: root });
});
afterEach(() => node.close());

function clientOf(token: string): CarillonWithAdmin {
  return connect(
    "http://localhost",
    { token },
    async (url, init) => await node.fetch(new Request(url, init as RequestInit)),
  );
}

async function as(name: string, texts: readonly string[], terms: Partial<TokenTerms> = {}): Promise<Send> {
  return sender(node, await tokenFor(node, name, texts, terms));
}

const streamsOpen = (count: number): Promise<unknown> =>
  until(
    `${count} streams are open`,
    async () => (await node.admin.metrics()).includes(`carillon_admission_streams ${count}\n`),
  );

test("a closed node that cannot verify a token does not blame the quorum", async () => {
  const store = new CredentialStore(runtime.clock, { kv: node.kv });
  await store.catchUp();
  store.close();
  await node.close();
  expect(await failure(store.catchUp())).toMatchObject({
    code: "closed",
    message: "Cannot verify the token: this node is closing; ask another node",
  });
});

test("a token can be revoked in a full value without creation positions, as 0.5.0 stores it", async () => {
  const credentials = Array.from({ length: 20 }, (_, n) => ({ name: `t${n}`, hash: `${n}`, grants: [] }));
  const stored = (padding: string) =>
    JSON.stringify({ format: 1, credentials: [{ ...credentials[0], padding }, ...credentials.slice(1)] });
  await node.kv.put(credentialsKey, stored("x".repeat(2 ** 20 - stored("").length)));
  const store = new CredentialStore(runtime.clock, { kv: node.kv });
  expect(await store.change((all) => all.slice(0, -1), {})).toBe(true);
  expect((await node.kv.get(credentialsKey))!.json<{ credentials: [] }>().credentials).toHaveLength(19);
});

describe("administration", () => {
  test("a token is shown once, tells its caller what it is, and works until it is revoked", async () => {
    await using admin = clientOf(await tokenFor(node, "ops", ["cluster admin"]));
    const terms = { grants: grants("keys shop/*=write"), rate: 1_000, streams: 5 };
    const { token, expiresAtMs } = await admin.admin.createToken("shop", { ...terms, validMs: 3_600_000 });
    await using shop = clientOf(token!);
    await shop.kv.put("shop/a", "1");
    expect(await shop.admin.whoami()).toEqual({ name: "shop", ...terms, expiresAtMs });
    expect((await admin.admin.credentials()).credentials[1]).toEqual({
      name: "shop",
      hash: hashOf(token!),
      ...terms,
      expiresAtMs,
    });
    expect((await failure(admin.admin.createToken("shop", terms))).code).toBe("exists-differently");
    expect(await admin.admin.revokeCredential("shop", { dryRun: true })).toEqual({ existed: true });
    expect((await shop.kv.get("shop/a"))!.text()).toBe("1");
    expect(await admin.admin.revokeCredential("shop")).toEqual({ existed: true });
    expect(await failure(shop.kv.put("shop/a", "2"))).toMatchObject({
      code: "unauthenticated",
      outcome: "none",
    });
    expect(await admin.admin.revokeCredential("shop")).toEqual({ existed: false });
  });

  test.each<[object, string]>([
    [{ name: "root" }, "reserved"],
    [{ name: `ct1_${"s".repeat(43)}` }, "1 to 40 letters"],
    [{ grants: [] }, "at least one grant"],
    [{ grants: [{ kind: "keys", rights: ["read"] }] }, "either a name or a prefix"],
    [{ grants: [{ kind: "keys", prefx: "a", rights: ["read"] }] }, '"prefix"'],
    [{ grants: [{ kind: "logs", name: "a", rights: ["write"] }] }, "read, append, consume, manage"],
    [{ grants: [{ kind: "logs", prefix: "a:", rights: ["read"] }] }, "names of logs"],
    [{ grants: [{ kind: "keys", prefix: "\ud800", rights: ["read"] }] }, "must be a string"],
    [{ grants: grants("keys u/{sub}/*=read") }, "only the grants of an issuer"],
    [{ grants: Array(101).fill(grants("cluster observe")[0]) }, "at most 100"],
    [{ expiresAtMs: 1_900_000_000 }, "in the past"],
    [{ expiresAtMs: null }, "whole number"],
    [{ expires: 1 }, "expected one of"],
    [{ rate: 0 }, "whole number from 1"],
  ])("invalid terms are refused and store nothing (%#)", async (fields, reason) => {
    const body = JSON.stringify({ name: "x", grants: grants("cluster observe"), ...fields });
    const problem = await (await sender(node, root)("POST /v1/credentials", body)).json();
    expect(problem).toMatchObject({ outcome: "none", detail: expect.stringContaining(reason) });
    expect(problem.detail).not.toContain("ct1_");
    expect((await node.admin.credentials()).credentials).toEqual([]);
  });

  test("a node without a root token refuses credentials", async () => {
    await using unprotected = await open();
    expect((await failure(tokenFor(unprotected, "x", ["cluster observe"]))).message).toContain(
      "no root token",
    );
    const { credential } = newToken("x", { grants: grants("cluster observe") }, runtime.entropy);
    expect((await failure(open({ credentials: [credential] }))).message).toContain("set the option token");
  });

  test("concurrent changes are all applied", async () => {
    const names = Array.from({ length: 12 }, (_, index) => `t${index + 10}`);
    await Promise.all(names.map((name) => tokenFor(node, name, ["cluster observe"])));
    expect((await node.admin.credentials()).credentials.map(({ name }) => name)).toEqual(names);
  });

  test("exported credentials work in another cluster, also after its restart", async () => {
    const token = await tokenFor(node, "shop", ["keys *=read"]);
    const { credentials } = await node.admin.credentials();
    const data = await mkdtemp(join(tmpdir(), "carillon-credentials-"));
    try {
      {
        await using other = await open({ token: "another", data, durability: "async" });
        await tokenFor(other, "shop", ["cluster observe"]);
        const extra = {
          ...credentials[0]!,
          name: "extra",
          hash: hashOf("extra"),
        } as typeof credentials[number];
        expect((await failure(other.admin.importCredentials([extra, ...credentials]))).code).toBe(
          "exists-differently",
        );
        expect(await other.admin.importCredentials(credentials, { existing: "keep" })).toEqual({
          changed: [],
        });
        expect(await other.admin.importCredentials(credentials, { existing: "replace" })).toEqual({
          changed: ["shop"],
        });
        expect(await other.admin.importCredentials(credentials)).toEqual({ changed: [] });
      }
      await using other = await open({ token: "another", data, durability: "async" });
      expect(await statusOf(sender(other, token)("GET /v1/kv"))).toBe(200);
      expect((await other.admin.credentials()).credentials).toEqual(credentials);
      expect((await other.admin.audit()).records).toHaveLength(5);
    } finally {
      await rm(data, { recursive: true });
    }
  });

  test("no data route reads or changes credentials or the audit trail", async () => {
    const token = await tokenFor(node, "shop", ["keys *=write"]);
    const send = sender(node, root);
    expect(await (await send("GET /v1/kv")).json()).toMatchObject({ entries: [] });
    for (const path of ["/v1/order", "/v1/deliveries"]) {
      expect(await statusOf(send(`GET ${path}?groups=%2Bcluster&after=start`))).toBe(404);
    }
    expect(await statusOf(send("POST /v1/multicast?groups=%2Bcluster", "x"))).toBe(404);
    // A backup has credentials, but not as keys, and only for those who may export them.
    const [head, ...rest] = await Array.fromAsync(readBackup(node.admin.backup(), "it"));
    expect(head!.content).toMatchObject({ keys: 0, credentials: [{ name: "shop" }] });
    expect([JSON.stringify(head).includes(token), rest.map(({ kind }) => kind)]).toEqual([false, ["end"]]);
    expect(await statusOf(sender(node, token)("GET /v1/backup"))).toBe(403);
    await send(`PUT /v1/kv/${credentialsKey}`, '{"format":1,"credentials":[]}');
    expect(await lastItem(await send("GET /v1/order?after=start&limit=1"))).toMatchObject({ group: "main" });
    expect(await statusOf(sender(node, token)("DELETE /v1/kv?everything"))).toBe(200);
    expect((await node.admin.credentials()).credentials).toHaveLength(1);
    expect((await node.admin.audit()).records).toHaveLength(2);
  });

  test("stored format 1 is read, and a newer one fails closed", async () => {
    const fixture = JSON.parse(
      await readFile(join(import.meta.dir, "../../../data/credentials_1.json"), "utf8"),
    );
    await using app = await openNode({ token: root }, runtime);
    const { services } = app.components;
    for (const [key, json] of Object.entries(fixture)) await services.cluster!.put(key, { json });
    const send = sender(app, `ct1_${"A".repeat(43)}`);
    expect(await (await send("GET /v1/whoami")).json()).toMatchObject({ name: "shop", rate: 100 });
    expect(await (await sender(app, root)("GET /v1/audit")).json()).toMatchObject({
      records: [{ by: "root", target: "shop" }],
    });
    await services.cluster!.put(credentialsKey, { json: { ...fixture.credentials, format: 3 } });
    expect(await statusOf(sender(app, root)("GET /v1/credentials"))).toBe(500);
    expect(await statusOf(send("GET /v1/whoami"))).toBe(503);
  });
});

describe("configured credentials", () => {
  const { token, credential } = newToken("app", {
    grants: grants('keys a="b"/*=write', "logs orders=read,append", "cluster observe"),
    expiresAtMs: 4_000_000_000_000,
    rate: 1_000,
    streams: 3,
  }, runtime.entropy);
  const load = (text: string): ReturnType<typeof loadConfig> =>
    loadConfig({
      file: { path: "c.toml", text },
      environment: {},
      flags: new Map(),
      hostName: "n1",
      readSecret: () => "",
    });

  test("an entry is read as it was written, and needs a root token", () => {
    const config = load(tokenEntry(credential));
    expect(config.credentials).toEqual([credential]);
    expect(() => checkSafety(config, true)).toThrow("set listen.token");
  });

  test.each([
    ['token = "secret"', "list the token's hash"],
    ['key = ["a=read"]', '"keys"'],
    ['keys = ["a*b=read"]', "* can only end a prefix"],
    ['keys = "shop/*"', 'needs rights after "="'],
    ['cluster = "observe"\nexpires = 2030-01-01T00:00:00', "2030-01-31T12:00:00Z"],
  ])("%s is refused", (line, reason) => {
    expect(() => load(`[[tokens]]\nname = "a"\nhash = "${credential.hash}"\n${line}`)).toThrow(reason);
  });

  test("they are changed like root tokens, and not through the API", async () => {
    node.changeTokens([root], [credential]);
    const events = await sender(node, token)("GET /v1/events?follow", undefined, {
      accept: "application/x-ndjson",
    });
    for (
      const call of [node.admin.revokeCredential("app"), tokenFor(node, "app", ["cluster observe"])].map(
        failure,
      )
    ) {
      expect((await call).message).toContain("listed in this node's configuration");
    }
    node.changeTokens([root], []);
    expect(await lastItem(events)).toMatchObject({ code: "unauthenticated", credential: "app" });
  });
});

describe("open requests", () => {
  test("revocation ends streams and long polls", async () => {
    await node.log("jobs").create();
    const send = await as("app", ["keys *=read", "logs jobs=consume", "groups main=listen"]);
    const ndjson = { accept: "application/x-ndjson" };
    const streams = await Promise.all(
      ["/v1/watch", "/v1/deliveries?groups=main", "/v1/logs/jobs/records?follow"].map((path) =>
        send(`GET ${path}`, undefined, ndjson)
      ),
    );
    const polls = ["GET /v1/kv/a", "GET /v1/logs/jobs/records", "POST /v1/logs/jobs/consumers/c/take"]
      .map((request) => send(`${request}?wait=60s`));
    await streamsOpen(6);
    await node.admin.revokeCredential("app");
    for (const response of [...streams, ...await Promise.all(polls)]) {
      expect(await lastItem(response)).toMatchObject({
        status: 401,
        detail: expect.stringContaining("revoked"),
      });
    }
    await streamsOpen(0);
  });

  test("narrowed grants end only the streams that they no longer cover", async () => {
    const send = await as("app", ["keys a/*=read", "keys b/*=read"]);
    const [kept, ended] = [
      await send("GET /v1/watch?prefix=a/&limit=1"),
      await send("GET /v1/watch?prefix=b/"),
    ];
    const [stored] = (await node.admin.credentials()).credentials;
    await node.admin.importCredentials([{ ...stored!, grants: grants("keys a/*=read") }], {
      existing: "replace",
    });
    expect(await lastItem(ended)).toMatchObject({ code: "forbidden", right: "read" });
    await node.kv.put("a/1", "x");
    expect(await lastItem(kept)).toMatchObject({ key: "a/1" });
    expect(await statusOf(send("GET /v1/kv/b/1"))).toBe(403);
  });

  test("expiry ends a stream", async () => {
    const send = await as("app", ["keys *=read"]);
    const watch = await send("GET /v1/watch");
    const [stored] = (await node.admin.credentials()).credentials;
    await node.admin.importCredentials([{ ...stored!, expiresAtMs: Date.now() + 100 }], {
      existing: "replace",
    });
    expect(await lastItem(watch)).toMatchObject({
      status: 401,
      detail: expect.stringContaining("expired at"),
    });
    expect(await statusOf(send("GET /v1/kv/a"))).toBe(401);
  });

  test("a write whose body arrives after the revocation is refused", async () => {
    const headers = { authorization: `Bearer ${await tokenFor(node, "app", ["keys *=write"])}` };
    const { readable, writable } = new TransformStream<Uint8Array>();
    const put = node.fetch(
      new Request("http://localhost/v1/kv/a", { method: "PUT", headers, body: readable }),
    );
    await node.admin.revokeCredential("app");
    await writable.close();
    expect([(await put).status, await node.kv.get("a")]).toEqual([401, null]);
  });

  test("revocation ends a session's waits for a lock and for a job", async () => {
    await using cluster = await startNodes(
      { nodes: [{ name: "n1" }] },
      () => ({ tokens: new Tokens([root]) }),
    );
    const { access, services } = cluster.nodes[0]!;
    const sessionOf = async (token: string): Promise<Session> =>
      await access.authenticate({ token, tokenField: "" });
    const { admin } = (await sessionOf(root)).service;
    const { token } = await admin.createToken("app", {
      grants: grants("keys a.lock/*=write", "logs jobs=consume"),
    });
    const { service } = await sessionOf(token!);
    await services.log("jobs").create();
    await using _held = await services.kv.lock("a");
    const waits = [service.kv.lock("a"), service.log("jobs").consumer("c").take({ waitMs: 60_000 })].map(
      failure,
    );
    await until("the caller has queued", async () => (await services.kv.scan()).entries.length === 2);
    await admin.revokeCredential("app");
    expect(await Promise.all(waits)).toMatchObject([{ code: "unauthenticated" }, {
      code: "unauthenticated",
    }]);
    expect((await services.kv.scan()).entries).toHaveLength(1);
  });
});

describe("limits", () => {
  test("the rate applies to one credential, and recovers", async () => {
    const [limited, other] = [
      await as("slow", ["keys *=read"], { rate: 5 }),
      await as("other", ["keys *=read"], { rate: 5 }),
    ];
    const responses = await Promise.all(Array.from({ length: 200 }, () => limited("GET /v1/kv/a")));
    expect(responses.slice(0, 5).map(({ status }) => status)).toEqual(Array(5).fill(404));
    const refused = responses.find(({ status }) => status === 429)!;
    expect(refused.headers.get("retry-after")).toBe("1");
    expect(await refused.json()).toMatchObject({
      credential: "slow",
      limit: 5,
      retryAfterMs: 200,
      outcome: "none",
    });
    expect(await statusOf(other("GET /v1/kv/a"))).toBe(404);
    expect(await node.admin.metrics()).toMatch(
      /carillon_credential_limited_total\{credential="slow"\} [1-9]/,
    );
    await until("the bucket has refilled", async () => await statusOf(limited("GET /v1/kv/a")) === 404);
  });

  test("streams and long polls share a limit, which other requests do not use", async () => {
    const send = await as("app", ["keys *=read", "cluster observe"], { streams: 1 });
    const watch = await send("GET /v1/watch");
    for (const path of ["/v1/watch", "/v1/kv/a?wait=1s", "/v1/events?follow"]) {
      expect([path, await statusOf(send(`GET ${path}`, undefined, { accept: "application/x-ndjson" }))])
        .toEqual([path, 429]);
    }
    expect(await statusOf(send("GET /v1/kv/a"))).toBe(404);
    await watch.body!.cancel();
    expect(await statusOf(send("GET /v1/watch"))).toBe(200);
  });
});

describe("isolation", () => {
  test.each(["same", "k".repeat(255)])("idempotency keys are scoped to the caller (%#)", async (key) => {
    const callers = [sender(node, root), await as("a", ["keys *=write"]), await as("b", ["cluster admin"])];
    const headers = { "idempotency-key": key };
    for (const [index, send] of callers.entries()) {
      const put = (): Promise<number> => statusOf(send(`PUT /v1/kv/${index}`, "x", headers));
      // A replay repeats 201, where a second write would get 204.
      expect([await put(), await put()]).toEqual([201, 201]);
      const reused = await (await send("POST /v1/txn", '{"ops":[{"sum":"n"}]}', headers)).json();
      expect(reused).toMatchObject({
        code: "key-reused",
        idempotencyKey: key,
        detail: expect.stringContaining(`"${key}"`),
      });
    }
    expect(
      await node.kv.put("0", { bytes: new Uint8Array([120]), type: (await node.kv.get("0"))!.type }, {
        idempotencyKey: key,
      }),
    )
      .toMatchObject({ replayed: true });
  });

  test("the list of logs is filtered before it is paged", async () => {
    for (const name of ["a", "b.1", "b.2", "c", "d", "e"]) await node.log(name).create();
    const send = await as("app", ["logs b.*=read", "logs c=append", "logs d=manage"]);
    expect(await (await send("GET /v1/logs?limit=2")).json()).toMatchObject({
      logs: [{ name: "b.1" }, { name: "b.2" }],
      cursor: "b.2",
    });
    expect(await (await send("GET /v1/logs?limit=1&cursor=b.2")).json()).toMatchObject({
      logs: [{ name: "d" }],
      cursor: null,
    });
  });

  test("a refusal is the same whether or not the log exists", async () => {
    await node.log("jobs").create();
    const send = await as("app", ["logs jobs=consume,append"]);
    const refusals = (): Promise<string[]> =>
      Promise.all([
        send("GET /v1/logs/other"),
        send("POST /v1/append?logs=jobs,other", "x"),
        send("POST /v1/txn", '{"ops":[{"append":"other","text":"x"}]}'),
        send("POST /v1/logs/jobs/consumers/c/take?failures=other"),
      ].map(async (sent) => await (await sent).text()));
    const before = await refusals();
    await node.log("other").create();
    expect(before.map((text) => JSON.parse(text).status)).toEqual([403, 403, 403, 403]);
    expect(await refusals()).toEqual(before);
  });

  test("an observer sees neither audit events nor the names of keys and logs", async () => {
    const blocked = {
      group: "main",
      by: ["far"],
      sinceMs: 0,
      commands: 1,
      keys: ["secret"],
      logs: ["secret", "own"],
      messages: false,
    };
    const texts = ["cluster observe", "logs own=read"];
    const send = await as("secret-name", texts);
    node.tell({ kind: "blocked", ...blocked });
    node.tell({ kind: "slow-reader", path: "/v1/logs/secret/records" });
    const events = await (await send("GET /v1/events")).text();
    expect([events.includes("secret"), events.includes('"logs":["own"]')]).toEqual([false, true]);
    expect(await (await sender(node, root)("GET /v1/events")).text()).toContain("secret-name");

    await using cluster = await startNodes(
      { nodes: [{ name: "n1" }] },
      () => ({ tokens: new Tokens([root]) }),
    );
    const { app, services } = cluster.nodes[0]!;
    Object.assign(services, { blocked: () => [blocked] });
    const created = await sender(app, root)(
      "POST /v1/credentials",
      JSON.stringify({ name: "o", grants: grants(...texts) }),
    );
    const { token } = await created.json();
    for (const path of ["/v1/cluster", "/readyz?verbose"]) {
      expect(await (await sender(app, token)(`GET ${path}`)).json()).toMatchObject({
        blocked: [{ keys: [], logs: ["own"] }],
      });
      expect(await (await sender(app, root)(`GET ${path}`)).json()).toMatchObject({ blocked: [blocked] });
    }
  });

  test("a subject gets no grant whose separator it contains", () => {
    const templates = grants("keys u/{sub}/*=write", "logs u.{sub}.*=read");
    expect(grantsOfSubject(templates, "$&")).toEqual(grants("keys u/$&/*=write"));
    expect(grantsOfSubject(templates, "ada")).toEqual(grants("keys u/ada/*=write", "logs u.ada.*=read"));
    expect(grantsOfSubject(templates, "a.b")).toEqual(grants("keys u/a.b/*=write"));
    for (const subject of ["", "ada/x"]) expect(grantsOfSubject(templates, subject)).toEqual([]);
    expect(["ada", "ada/x"].map((subject) => grantsOfSubject(grants("logs u/{sub}/*=read"), subject)))
      .toEqual([grants("logs u/ada/*=read"), []]);
  });
});

describe("the audit trail", () => {
  test("records who did what with which outcome, and no secret", async () => {
    const token = await tokenFor(node, "ops", ["cluster admin"]);
    await using ops = clientOf(token);
    const { node: self } = await node.status();
    await ops.admin.addGroup("side", { acceptors: [self] });
    await ops.admin.removeGroup("side", { dryRun: true });
    await failure(ops.admin.inviteNode("n2", { http: "http://user:password@127.0.0.1:1" }));
    await ops.admin.forceRecovery(["gone"]);
    await Array.fromAsync(ops.admin.backup({ partial: true }));
    await failure(ops.admin.revokeCredential(token));
    await sender(node, root)(`DELETE /v1/credentials/${token}`);
    await ops.admin.revokeCredential("ops");
    const { records } = await node.admin.audit();
    expect(records.toReversed()).toMatchObject([
      {
        by: "root",
        action: "createToken",
        target: "ops",
        details: 'grants="cluster admin"',
        outcome: "applied",
      },
      { by: "ops", action: "addGroup", target: "side", details: `acceptors=${self}`, node: self },
      { by: "ops", action: "inviteNode", target: "n2", outcome: "none", error: "config" },
      { by: "ops", action: "forceRecovery", target: "gone" },
      { by: "ops", action: "backup", details: "partial=true", outcome: "applied" },
      { by: "ops", action: "revokeCredential", target: "ops", outcome: "applied" },
    ]);
    expect(JSON.stringify([records, await node.admin.events()])).not.toMatch(
      /ct1_|sha256|password|root-secret/,
    );
    expect((await node.admin.audit({ limit: 2, before: records[1]!.id })).records).toEqual(
      records.slice(2, 4),
    );
  });

  const request = { by: "root", action: "backup", target: "", details: "" };

  test("a request is recorded before it has ended", async () => {
    const trail = new AuditTrail({ platform: runtime, kv: node.kv, nodeName: "n1" });
    const during = await trail.record(
      request,
      () => until("the record is stored", async () => (await trail.list(10, undefined, false, undefined))[0]),
    );
    expect(during.outcome).toBe("unknown");
    expect(await trail.list(10, undefined, false, undefined)).toEqual([{ ...during, outcome: "applied" }]);
  });

  test("only the newest records are kept", async () => {
    const trail = new AuditTrail({ platform: runtime, kv: node.kv, nodeName: "n1", recordsKept: 10 });
    for (let count = 0; count <= 100; count++) {
      await trail.record({ ...request, target: `${count}` }, () => Promise.resolve());
    }
    await until("it is trimmed", async () => (await node.kv.scan()).entries.length === 10);
    expect((await trail.list(100, undefined, false, undefined)).at(-1)!.target).toBe("91");
  });
});
