/**
 * Applications at every node use a key, a log and a consumer of a region that is lost, closed and restored. Their calls may
 * fail, but none may find the data absent, write in its place, or create the log anew.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { Services } from "../../../services/services.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { World } from "../world.ts";

const log = "kept-log";
const options = { timeoutMs: 1_500 };
const local = { ...options, consistency: "local" } as const;
const thinkMs = 120;

/** Each is true if it has found the data. */
const calls = Object.entries<(api: Services, key: string) => Promise<boolean>>({
  "a get": async ({ kv }, key) => await kv.get(key, options) !== null,
  "a local get": async ({ kv }, key) => await kv.get(key, local) !== null,
  "a count": async ({ kv }, prefix) => (await kv.count({ prefix, ...local })).count > 0,
  "a put": async ({ kv }, key) => !(await kv.put(key, "early", { ifVersion: null, ...options })).ok,
  "a creation": async (api) => (await api.log(log).create(options)).next > 0,
  "an append": async (api) => !(await api.log(log).append("early", { expect: 0, ...options })).ok,
  "a list of consumers": async (api) => (await api.log(log).consumers(options)).length > 0,
});

export async function writeKeptLog(api: Services, group: string): Promise<void> {
  await api.log(log).create({ group, consumers: ["worker"] });
  await api.log(log).append("kept", { expect: 0 });
}

export async function useClosedData(world: World, node: NodeId, isOver: () => boolean): Promise<void> {
  const { loop, errors, operator, coverage, plan } = world;
  const use = async ([name, call]: (typeof calls)[number]): Promise<void> => {
    const attempt = { who: `an application at n${node}`, calledAt: loop.queue.now, embeddedIn: node };
    let isRight: boolean;
    try {
      isRight = await call(operator.at(node).components.services, plan.wipe!.key);
    } catch (error) {
      const { code, facts } = errors.caught(attempt, error);
      if ("restoring" in facts) coverage.add("recoveries: calls for closed data");
      isRight = code !== "not-found";
    }
    demand(isRight, "closed-data", () => `${name} at n${node} misses data of the backup`);
  };
  for (let turn = node; !isOver(); turn++) {
    // Calls overlap, so that some are waiting at every step of the recovery.
    use(calls[turn % calls.length]!).catch((error) => loop.fail(error));
    await loop.sleep(thinkMs);
  }
}
