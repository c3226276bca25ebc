/** Reads the flags of a policy, and global prefixes, which `deploy` shares with other commands. */
import type { RegionUpdate } from "../admin/api.ts";
import type { Call } from "./command.ts";

export function policyIn(call: Call): RegionUpdate {
  const replicas = call.text("replicas");
  return {
    survive: call.choice("survive", ["node", "region"]),
    replicas: replicas === "home" || replicas === "all"
      ? replicas
      : replicas?.split(",").map((name) => name.trim()),
    localReads: call.choice("local-reads", ["none", "home", "all"]),
  };
}

export function shardingIn(call: Call): RegionUpdate {
  const [together, balance] = [call.all("together"), call.choice("balance", ["on", "off"])];
  return {
    shards: shardsIn(call),
    spares: call.number("spares", { min: 0 }),
    together: together.length === 0 ? undefined : together.filter((pattern) => pattern !== "none"),
    replaceAfter: call.text("replace-after"),
    balance: balance === undefined ? undefined : balance === "on",
  };
}

export function shardsIn(call: Call): RegionUpdate["shards"] {
  const text = call.text("shards");
  if (text === undefined || text === "auto" || text === "off") return text;
  return /^[1-9]\d*$/.test(text)
    ? Number(text)
    : call.fail(`--shards must be auto, off or a number, not "${text}"`);
}

/** Listings show a prefix with a star, so people type one. It would be taken literally, and match none of their keys. */
export function globalPrefix(call: Call, text: string): string {
  const prefix = text.replace(/\*+$/, "");
  if (prefix === "") call.fail("the prefix is empty; name one, such as global/");
  if (prefix !== text) call.fail(`a prefix needs no star; use ${JSON.stringify(prefix)}`);
  return prefix;
}
