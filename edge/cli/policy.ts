/** Reads `--survive`, `--replicas`, `--local-reads` and global prefixes, which `deploy` shares with other commands. */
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

/** Listings show a prefix with a star, so people type one. It would be taken literally, and match none of their keys. */
export function globalPrefix(call: Call, text: string): string {
  const prefix = text.replace(/\*+$/, "");
  if (prefix === "") call.fail("the prefix is empty; name one, such as global/");
  if (prefix !== text) call.fail(`a prefix needs no star; use ${JSON.stringify(prefix)}`);
  return prefix;
}
