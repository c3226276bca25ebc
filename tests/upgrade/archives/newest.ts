/** The sites that write.ts writes, and what is read from them. */
import type { Site } from "./cluster.ts";
import { get, logPath } from "./http.ts";
import { administration, data, etcdKeys, messages, only, pick, type Things } from "./things.ts";

const threeNodes = { nodes: ["fra-1", "iad-1", "sin-1"], port: 5884 };

export const sites = {
  /** It was changed at run time, so it has a stored configuration. */
  world: { name: "world", ...threeNodes },
  /** It knows only its file, in which the border between its groups was edited in each era: from x to m, and then to p. */
  filed: { name: "filed", ...threeNodes },
  /** It was restored from the backup of `world`, and has no checkpoint. */
  restored: { name: "restored", nodes: ["fra-1"], port: 5884 },
} satisfies Record<string, Site>;

export const eras = [1, 2];

/** What a backup has too. */
export async function contents(url: string): Promise<Things> {
  const things = only(await data(url), (name) => !name.startsWith("key etcd/"));
  for (const { name } of (await get(url, "/v1/logs")).logs) {
    for (const one of (await get(url, `${logPath(name)}/schedules`)).schedules) {
      things[`schedule ${name} ${one.name}`] = pick(one, "everyMs cron timeZone");
    }
    for (const one of (await get(url, `${logPath(name)}/consumers`)).consumers) {
      things[`letters ${name} ${one.name}`] = one.deadLetters ?? 0;
    }
  }
  for (const rule of (await get(url, "/v1/quotas")).quotas) {
    things[`quota ${rule.pattern}`] = pick(rule, "keys logs");
  }
  return { ...things, ...await etcdKeys(url) };
}

export async function everything(url: string): Promise<Things> {
  const { clusterId, groups } = await get(url, "/v1/cluster");
  const things = { clusterId, ...await contents(url), ...await administration(url) };
  for (const { name } of groups) if (!name.startsWith("+")) Object.assign(things, await messages(url, name));
  return things;
}
