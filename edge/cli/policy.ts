/** Reads `--survive`, `--replicas` and `--local-reads`, which `regions` and `deploy` share. */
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
