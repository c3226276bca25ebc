/**
 * What a node holds, as one flat map from the name of a thing, such as "key a" or "record jobs 3", to its fields. An
 * archive's `expected.json` has such maps, as its own release responded.
 */
import { isDeepStrictEqual } from "node:util";
import { contentOf, etcd, get, isCaughtUp, type Json, lines, logPath } from "./http.ts";

export type Things = Record<string, Json>;

/** The first differences. Only the fields of `stored` are compared, so that a later release may add others. */
export function differences(found: Things, stored: Things): string[] {
  const isSame = (is: Json, was: Json): boolean =>
    is?.constructor === Object && was?.constructor === Object
      ? Object.entries(was).every(([field, value]) => isDeepStrictEqual(is[field] ?? null, value))
      : isDeepStrictEqual(is, was);
  return [...new Set([...Object.keys(stored), ...Object.keys(found)])]
    .filter((name) => !isSame(found[name], stored[name])).slice(0, 10)
    .map((name) => `${name}: was ${JSON.stringify(stored[name])}, is ${JSON.stringify(found[name])}`);
}

export function only(things: Things, isKept: (name: string) => boolean): Things {
  return Object.fromEntries(Object.entries(things).filter(([name]) => isKept(name)));
}

export function without(things: Things, fields: readonly string[]): Things {
  return JSON.parse(JSON.stringify(things, (field, value) => fields.includes(field) ? undefined : value));
}

export function pick(from: Json, fields: string): Json {
  return Object.fromEntries(fields.split(" ").map((field) => [field, from[field] ?? null]));
}

export function valueOf({ text, base64 }: Json): string {
  return contentOf(text ?? Buffer.from(base64, "base64"));
}

/** `query` selects a range. */
export async function keys(url: string, query = ""): Promise<Things> {
  return Object.fromEntries((await lines(url, `/v1/kv?${query}`)).map((entry) => [
    `key ${entry.key64 === undefined ? entry.key : `64:${entry.key64}`}`,
    { ...pick(entry, "version type expiresAtMs"), content: valueOf(entry) },
  ]));
}

export async function logs(url: string): Promise<Things> {
  const things: Things = {};
  for (const log of (await get(url, "/v1/logs")).logs) {
    things[`log ${log.name}`] = pick(log, "group generation first next bytes retention firstAtMs");
    for (const record of await lines(url, `${logPath(log.name)}/records`)) {
      const fields = pick(record, "position type appendedAtMs");
      things[`record ${log.name} ${record.offset}`] = { ...fields, content: valueOf(record) };
    }
    for (const consumer of (await get(url, `${logPath(log.name)}/consumers`)).consumers) {
      // Leases end, so only the sum lasts.
      const unfinished = consumer.waiting + consumer.leased;
      things[`consumer ${log.name} ${consumer.name}`] = {
        unfinished,
        ...pick(consumer, "done retried failed needed"),
      };
    }
  }
  return things;
}

/** Keys, logs and consumers. etcd's leases are left to `etcdKeys`. */
export async function data(url: string): Promise<Things> {
  return { ...only(await keys(url), (name) => !name.startsWith("key etcd/leases/")), ...await logs(url) };
}

/** The same without the entries below `etcd/`, which a later release may store in another form. */
export async function ownData(url: string): Promise<Things> {
  return only(await data(url), (name) => !name.startsWith("key etcd/"));
}

export async function messageList(url: string, groups: string, after = "start"): Promise<Json[]> {
  const items = await lines(url, `/v1/deliveries?groups=${groups}&after=${after}`, isCaughtUp);
  return items.filter(({ kind }) => kind === "message");
}

export async function messages(url: string, groups: string, after?: string): Promise<Things> {
  return Object.fromEntries((await messageList(url, groups, after)).map((message) => [
    `message ${message.position}`,
    { ...pick(message, "groups type"), content: valueOf(message) },
  ]));
}

/** The keys and leases that a client of etcd sees. */
export async function etcdKeys(url: string): Promise<Things> {
  const things: Things = {};
  for (const entry of (await etcd(url, "kv/range", { key: "AA==", range_end: "AA==" })).kvs ?? []) {
    things[`etcd ${atob(entry.key)}`] = pick(entry, "value version create_revision mod_revision lease");
  }
  for (const { ID } of (await etcd(url, "lease/leases", {})).leases ?? []) {
    things[`lease ${ID}`] = pick(await etcd(url, "lease/timetolive", { ID, keys: true }), "grantedTTL keys");
  }
  return things;
}

export async function members(url: string): Promise<Things> {
  const { nodes, groups } = await get(url, "/v1/config");
  const things: Things = {};
  for (const node of nodes) things[`node ${node.name}`] = pick(node, "id region state link http keys");
  for (const group of groups) {
    things[`group ${group.name}`] = pick(group, "id acceptors learners q1 q2 shape keys spans");
  }
  return things;
}

/** Members, regions, credentials and the audit log. */
export async function administration(url: string): Promise<Things> {
  const things = await members(url);
  for (const { name, policy, storedIn } of (await get(url, "/v1/config")).regions) {
    things[`region ${name}`] = { ...pick(policy ?? {}, "group survive replicas"), storedIn };
  }
  for (const one of (await get(url, "/v1/credentials")).credentials) {
    things[`credential ${one.name}`] = pick(
      one,
      "hash grants expiresAtMs rate streams issuer revokedSubjects",
    );
  }
  for (const record of (await get(url, "/v1/audit?limit=1000")).records) {
    things[`audit ${record.id}`] = pick(record, "at node by action target details outcome");
  }
  return things;
}
