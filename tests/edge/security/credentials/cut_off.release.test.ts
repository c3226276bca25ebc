/** What an application does with the data of its region works without the configuration group, also after a restart. */
import { expect, test } from "bun:test";
import { mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { AtomicWrite, encodings, mutationTypes } from "../../../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../../../edge/protocols/facades/protobuf.ts";
import type { CarillonWithAdmin } from "../../../../mod.ts";
import { failure } from "../../../harness/failure.ts";
import { runProgram } from "../../../harness/program.ts";
import { claims, newSigner, serveKeys } from "../../../harness/provider.ts";
import { startRegional } from "../../../harness/regional_cluster.ts";
import { until } from "../../../harness/until.ts";
import { grants, root, sender, statusOf, tokenFor } from "./callers.ts";

test.each(["journal", "checkpoint"])(
  "a cut-off region restarts from its %s, and serves its applications",
  async (source) => {
    const directory = await mkdtemp(join(tmpdir(), "carillon-cut-off-"));
    await using _ = { [Symbol.asyncDispose]: () => rm(directory, { recursive: true }) };
    const signer = await newSigner("one");
    await using provider = await serveKeys(signer);
    // The group de is not the first, and owns the keys of both facades. de3 has no vote on the configuration.
    await using cluster = await startRegional({
      regions: { ap: 2, de: 3, us: 1 },
      // The identity provider has a real port, and the queue's worker starts real processes.
      simulation: false,
      options: (name) => ({
        token: root,
        data: join(directory, name),
        etcd: { host: "127.0.0.1", port: 0 },
        ...source === "checkpoint" && { checkpoints: { everyMs: 300, lookMs: 100 } },
      }),
    });
    const [local, others] = [["de1", "de3"], ["ap1", "us1"]];
    const admin = await cluster.client("de1", root);
    const rights = ["keys *=write", "logs *=append,consume,manage", "groups de=send"];
    const tokens = [await tokenFor(admin, "app", rights), await signer.sign()];
    const revoked = await tokenFor(admin, "revoked", rights);
    await admin.admin.createIssuer("web", { ...claims, jwks: provider.url, grants: grants(...rights) });
    await admin.admin.revokeCredential("revoked");
    for (const name of local) {
      await until(
        `${name} has saved the keys`,
        async () => (await readdir(join(directory, name))).includes("jwks"),
      );
    }
    for (const name of ["jobs", "jobs-failed", "mail"]) {
      await admin.log(name).create({ group: "de" });
    }
    const { version } = await admin.kv.put("de/up", "0") as { version: string };
    await admin.log("last").create({ group: "de" });
    for (const name of local) await cluster.node(name).logs();
    for (const name of source === "checkpoint" ? local : []) {
      const listed = async (): Promise<string[]> =>
        (await readdir(join(directory, name))).filter((file) => /^checkpoint-.*cluster-\w+$/.test(file));
      await until(
        `${name} has a checkpoint with all of that`,
        async () => (await listed()).some((file) => file.slice(-20) > version),
      );
    }

    provider.respond = () => new Response(null, { status: 503 });
    await cluster.stop(...cluster.names);
    await Promise.all(local.map((name) => cluster.open(name)));
    await until("the region serves", () => admin.kv.put("de/up", "1").catch(() => null));
    for (const [index, name] of local.entries()) {
      const token = tokens[index]!;
      expect(await statusOf(sender(cluster.url(name), revoked)("GET /v1/whoami"))).toBe(503);
      const app = await cluster.client(name, token);
      await useKeys(app);
      await useLogs(app);
      await useFacades(cluster.url(name), cluster.node(name).etcdUrl!, token);
    }
    expect(await Array.fromAsync(admin.admin.backup({ partial: true, timeoutMs: 500 }))).not.toEqual([]);

    // This queue has no dead-letter log yet. Its failed job waits, and the others are served.
    const mail = admin.log("mail");
    for (const text of ["exhausted", "bad", "good"]) await mail.append(text);
    const consumer = mail.consumer("sender");
    const { id } = (await consumer.take({ limit: 1 })).jobs[0]!;
    expect((await failure(consumer.settle({ fail: [id] }))).message).toContain(
      "carillon log create mail-failed --group de",
    );
    await consumer.settle({ retry: [id], afterMs: 0 });
    const errors: string[] = [];
    for await (
      const job of mail.consume("sender", {
        maxTries: 1,
        onError: ({ message }) => errors.push(message),
      })
    ) {
      await (job.text() === "good" ? job.done() : job.fail("bad"));
      if (job.text() === "good") break;
    }
    expect(errors).toEqual([expect.stringContaining("mail-failed")]);
    if (source === "checkpoint") {
      const { stderr } = await runProgram(
        "queue work mail --as cli --max-tries 1 --count 1 -- false".split(" "),
        {
          env: { CARILLON_URL: cluster.url("de1"), CARILLON_TOKEN: root },
        },
      );
      return expect(stderr).toContain("ended with 1; it stays in the queue");
    }

    await Promise.all(others.map((name) => cluster.open(name)));
    await until("both jobs are dead letters", async () => {
      await consumer.take({ maxTries: 1, waitMs: 500 });
      return (await admin.log("mail-failed").info().catch(() => null))?.next === 2;
    });
    await cluster.node("us1").admin.revokeCredential("app");
    await until(
      "revocations arrive again",
      async () => await statusOf(sender(cluster.url("de3"), tokens[0]!)("GET /v1/whoami")) === 401,
    );
  },
  120_000,
);

async function useKeys(app: CarillonWithAdmin): Promise<void> {
  const { kv } = app;
  const { version } = await kv.put("de/brief", "1", { ttlMs: 50, idempotencyKey: crypto.randomUUID() }) as {
    version: string;
  };
  for await (const { kind } of kv.watch({ key: "de/brief" }, { after: version })) {
    if (kind === "delete") break;
  }
  await (await kv.lock("de/lock")).release();
  expect((await app.txn().put("de/t/a", "1").sum("de/t/sum", 1).append("jobs", "job").commit()).ok).toBe(
    true,
  );
  expect((await kv.scan({ prefix: "de/t/", consistency: "session", after: version })).entries).toHaveLength(
    2,
  );
  await kv.deleteRange({ prefix: "de/t/" });
  await app.multicast(["de"], "hello");
}

async function useLogs(app: CarillonWithAdmin): Promise<void> {
  const log = app.log("jobs");
  expect((await log.create({ group: "de", consumers: ["worker"] })).created).toBe(false);
  await log.create();
  await log.retain({ records: 100 });
  await log.append("delayed", { delayMs: 50 });
  const { next } = await app.log("jobs-failed").info();
  for await (const job of log.consume("worker")) {
    await job.fail("bad");
    if (job.text() === "delayed") break;
  }
  expect((await app.log("jobs-failed").read({ from: next })).records).toHaveLength(2);
  await log.trim((await log.info()).next, { insist: true });
  expect(await app.logs({ consistency: "local" })).toHaveLength(4);
}

async function useFacades(url: string, etcdUrl: string, token: string): Promise<void> {
  const post = async (target: string, body: BodyInit): Promise<Response> => {
    const response = await fetch(target, {
      method: "POST",
      body,
      headers: { authorization: `Bearer ${token}` },
    });
    expect([target, response.status]).toEqual([target, 200]);
    return response;
  };
  const etcd = async (path: string, request: object): Promise<Record<string, unknown>> =>
    await (await post(`${etcdUrl}/v3/${path}`, JSON.stringify(request))).json();
  const { ID } = await etcd("lease/grant", { TTL: 60 });
  await etcd("kv/put", { key: "YQ==", value: "YQ==", lease: ID });
  expect(await etcd("lease/keepalive", { ID })).toMatchObject({ result: { TTL: "60" } });
  await etcd("lease/revoke", { ID });
  await etcd("lease/grant", { TTL: 1 });
  await until("the lease expires", async () => (await etcd("lease/leases", {})).leases === undefined);
  const value = { data: new Uint8Array(8), encoding: encodings.u64 };
  const mutations = [{ key: Uint8Array.of(2, 97, 0), value, type: mutationTypes.sum }];
  await post(`${url}/v1/deno/app/atomic_write`, pb.encode(AtomicWrite, { mutations }).slice());
}
