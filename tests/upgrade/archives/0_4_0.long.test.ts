/**
 * What 0.4.0 (337f80f8) stored: also delayed jobs, schedules, dead letters, quotas, erases, versioned state machines and
 * SQLite files.
 */
import { expect } from "bun:test";
import { join } from "node:path";
import { until } from "../../harness/until.ts";
import { expectUsers, expectVotes, readBank, transferAgain } from "./applications.ts";
import { Archive, oneNode, threeRegions } from "./check.ts";
import type { Client, Cluster } from "./cluster.ts";
import { bearer, call, get, jwt, keyed, logPath, outcome, patient, replayed } from "./http.ts";
import { only, ownData, pick, type Things } from "./things.ts";

const archive = new Archive("0.4.0");
const { expected } = archive;
const eras = [1, 2];
/** That of era 1 was moved to sin. */
const queueOf = (era: number): string => `tenant/q${era}/jobs`;
const user = (claims: object): string =>
  jwt(expected.privateKey, { sub: "ada", org_id: "x", plan: "paid", ...claims });
/** Version 1 has left 90 and 10. A deposit of 11 follows, less its fee, and transfers of 5 and 1, whose last exchange is open. */
const balances = [94, 16];
const newBank = { balances, restored: [expect.any(Array), expect.any(Array)] };

archive.opens([
  {
    name: "world",
    ...threeRegions,
    stored: { ...expected.present, id: expected.clusterId },
    read: async (url) => ({ ...await present(url), id: (await get(url, "/v1/cluster")).clusterId }),
    use: useWorld,
  },
  // Its catalog has forgotten deleted logs.
  {
    name: "swept",
    ...oneNode,
    command: (node) => `start --node.name ${node} --durability.ack async`,
    stored: expected.swept,
    read: ownData,
    async use(cluster) {
      await using client = await cluster.connect();
      expect(await client.log("unwritten").append("x", patient)).toMatchObject({ first: 0 });
      const { created, generation } = await client.log("t0-0").create({ ...patient, group: "main" });
      expect([created, generation! > 0]).toEqual([true, true]);
    },
  },
  // 0.4.0 ran it, held at 0.3.0.
  {
    name: "held",
    ...oneNode,
    stored: expected.held,
    read: ownData,
    async use(cluster) {
      await cluster.expectUpgraded();
      await using client = await cluster.connect();
      await until("the cluster has an id", async () => (await client.status()).clusterId);
      for (const name of ["before", "during"]) {
        expect(await drain(client, name, "a", 1)).toEqual([name]);
        expect(await client.kv.increment(`n/${name}`, 1, { ...patient, idempotencyKey: name }))
          .toMatchObject({ value: 1, replayed: true });
      }
    },
  },
]);

archive.restores([{
  name: "backup",
  restore: "@/whole.carillon --layout keep --credentials add",
  stored: expected.present,
  read: present,
  async use(cluster) {
    await using client = await cluster.connect();
    await expectRules(cluster.url, client);
    // A restore begins the attempts again.
    await expectJobs(client, "");
    expect(await readBank(client, {}, 2)).toEqual(newBank);
    await expectUsers(client, ":memory:");
    await expectVotes(client, ":memory:", 3);
  },
}]);

/** Without what changes over time: the log of a schedule, keys that expire, and the tenant whose erase is unfinished. */
async function present(url: string): Promise<Things> {
  const things = only(
    await ownData(url),
    (name) => !/ (fra\/ticks|sin\/soon\/|tenant\/leaving\/)/.test(name),
  );
  for (const rule of (await get(url, "/v1/quotas")).quotas) {
    things[`quota ${rule.pattern}`] = pick(rule, "keys bytes keyMemory logs ranges localLogs");
  }
  for (const one of (await get(url, "/v1/credentials")).credentials) {
    things[`credential ${one.name}`] = {
      ...pick(one, "hash grants"),
      requires: one.issuer?.requires ?? null,
    };
  }
  for (const era of eras) {
    things[`usage ${era}`] = pick(await get(url, `/v1/usage/prefix?prefix=tenant/q${era}/`), "keys logs");
    for (const one of (await get(url, `${logPath(queueOf(era))}/schedules`)).schedules) {
      things[`schedule ${era} ${one.name}`] = pick(one, "everyMs cron timeZone");
    }
    for (const one of (await get(url, `${logPath(queueOf(era))}/consumers`)).consumers) {
      things[`letters ${era} ${one.name}`] = one.deadLetters;
    }
  }
  return things;
}

async function useWorld(cluster: Cluster): Promise<void> {
  const { url } = cluster;
  await using client = await cluster.connect();
  await expectErases(url, client);
  await expectRules(url, client);
  await expectJobs(client, ", attempt 2");
  expect(await readBank(client, expected.banks, 2)).toEqual({ balances, restored: [undefined, undefined] });
  expect(await readBank(client, {}, 2)).toEqual(newBank);
  // A mirror of 0.4.0 reloads once.
  expect(await expectUsers(client, join(archive.folder, "kept-users.db"))).toBe(1);
  expect(await expectVotes(client, join(archive.folder, "kept-votes.db"), 3)).toBe(1);
  await expectVotes(client, ":memory:", 4);
  await retry(url, client);
  expect(await client.admin.check(patient)).toMatchObject({ findings: [] });
}

async function expectErases(url: string, client: Client): Promise<void> {
  await until("the unfinished erase has ended", async () => {
    const { records } = await client.admin.audit({ ...patient, limit: 1_000 });
    return records.some(({ action, target }) => action.includes("erase") && target.includes("leaving")) &&
      !JSON.stringify(await client.admin.unmet(patient)).includes("tenant/leaving/");
  }, 180_000);
  expect(await client.usage("tenant/leaving/", patient)).toMatchObject({ keys: 0, logs: 0 });
  for (const id of expected.erasures) {
    const { complete, remaining } = await client.erasure(id, { timeoutMs: 50_000 });
    expect(complete).toBe(remaining.length === 0);
  }
  // A finished erase is not repeated.
  for (const era of eras) {
    expect(await outcome(url, `GET /v1/kv/tenant/gone${era}/next`)).toBe("a later tenant");
  }
}

async function expectRules(url: string, { kv }: Client): Promise<void> {
  const read = "GET /v1/kv/tenant/x/n1";
  expect(await outcome(url, read, user({}))).toBe("1");
  for (const claims of [{ plan: "free" }, { sts: "pending" }]) {
    expect(await outcome(url, read, user(claims))).toBe("unauthenticated");
  }
  expect(await outcome(url, "POST /v1/erase?prefix=tenant/x/&dry-run", expected.token)).toContain('"keys":2');
  expect(await outcome(url, read, expected.token)).toBe("forbidden");
  expect(await kv.put("tenant/trial/b", "x", patient).catch((error) => error))
    .toMatchObject({
      code: "too-large",
      facts: { prefix: "tenant/trial/", quota: "keys", usage: 1, limit: 1 },
    });
}

/** Finishes the jobs that a consumer gets, until it has had `least` and gets no more. */
async function drain(client: Client, log: string, name: string, least: number): Promise<string[]> {
  const consumer = client.log(log).consumer(name);
  const texts: string[] = [];
  await until(() => `${name} has had ${least} jobs of ${log}: ${texts}`, async () => {
    const { jobs } = await consumer.take({ ...patient, limit: 100, waitMs: 500 });
    if (jobs.length > 0) await consumer.settle({ ...patient, done: jobs.map(({ id }) => id) });
    texts.push(...jobs.map((job) => job.text() + (job.tries > 1 ? `, attempt ${job.tries}` : "")));
    return jobs.length === 0 && texts.length >= least;
  });
  return texts.sort();
}

/** Retention has passed all these jobs, so their queue keeps them. */
async function expectJobs(client: Client, again: string): Promise<void> {
  for (const name of eras.map(queueOf)) {
    const log = client.log(name);
    expect(await drain(client, name, "a", 5))
      .toEqual([`back-off${again}`, "due", "replacement", `replayed${again}`, "with its data"]);
    expect(await drain(client, name, "b", 3)).toEqual(["due", "replacement", "with its data"]);
    expect(await log.consumers(patient)).toMatchObject([{ waiting: 2, delayed: 2 }, {
      waiting: 1,
      delayed: 1,
    }]);
    expect([await log.cancel("far", patient), await log.cancel("c", patient), await log.consumers(patient)])
      .toMatchObject([{ cancelled: true }, { cancelled: false }, [{ waiting: 1 }, { waiting: 0 }]]);
    expect(await log.replay("a", patient)).toMatchObject({ count: 1, skipped: 0 });
    expect(await drain(client, name, "a", 1)).toEqual(["dead"]);
    expect(await log.schedules(patient)).toMatchObject([{ nextAtMs: Date.parse("2028-02-29T01:30Z") }]);
  }
  const since = Date.now();
  const slots = await until("the schedule continues", async () => {
    const { records } = await client.log("fra/ticks").read({ ...patient, limit: 10_000, rawTimes: true });
    return records.at(-1)?.appendedAtMs! > since && records.map(({ appendedAtMs }) => appendedAtMs!);
  });
  // No slot is doubled or odd, and those that were missed long ago are skipped.
  const isWrong = (slot: number, index: number): boolean =>
    slot <= slots[index - 1]! || slot % 2_000 !== 0 || Math.abs(slot - expected.soon) < 30_000;
  expect(slots.filter(isWrong)).toEqual([]);
  await until(
    "the expired keys are gone",
    async () => (await client.kv.count({ prefix: "sin/soon/" })).count === 0,
  );
}

async function retry(url: string, client: Client): Promise<void> {
  for (const era of eras) {
    expect(await client.kv.increment(`fra/paid/${era}`, 5, { ...patient, idempotencyKey: `paid ${era}` }))
      .toMatchObject({ value: 5, replayed: true });
    const { ops, answer } = expected.wide[era];
    expect((await call(url, "POST /v1/txn", { ops }, keyed(`wide ${era}`))).json).toMatchObject(answer);
    for (const org_id of ["x", "y"]) {
      const headers = { ...bearer(user({ org_id })), ...keyed(`${era}`) };
      const sum = { ops: [{ sum: `tenant/${org_id}/n${era}`, by: 1 }] };
      expect((await call(url, "POST /v1/txn", sum, headers)).headers).toMatchObject(replayed);
    }
  }
  expect(await transferAgain(client)).toEqual([95, 15]);
}
