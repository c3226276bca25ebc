/** `usage`, `largest` and `queues` over HTTP. */
import type { Inventory, InventoryOptions, QueuePage } from "../../services/api.ts";
import { checkedInventory } from "../library/inventory.ts";
import { documentIn, documentsOf } from "./items.ts";
import { explainMissingRoute } from "./missing_route.ts";
import { explainSchedules } from "./older_schedules.ts";
import type { Transport } from "./transport.ts";

export function remoteInventory(transport: Transport): Inventory {
  /** `list`: a field that a valid response has. */
  async function get<T>(what: string, route: string, list: keyof T & string, given: object): Promise<T> {
    const { signal, timeoutMs, ...fields }: InventoryOptions = given;
    const query = Object.entries(fields).flatMap(([name, value]): [string, string][] =>
      value === undefined ? [] : [[name, String(value)]]
    );
    const path = `${route}?${new URLSearchParams(query)}`;
    const response = await transport.callNow({ method: "GET", path, signal, timeoutMs }).catch(
      (error: unknown) => {
        throw explainMissingRoute(error, what, "joining");
      },
    );
    const document = documentIn(response);
    documentsOf(document, list);
    return document as unknown as T;
  }
  return checkedInventory(() => ({
    usage: (prefix, options) =>
      get("measure this prefix", "/v1/usage/prefix", "regions", { prefix, ...options }),
    largest: (pattern, { storedAt, ...options } = {}) =>
      get("list the largest prefixes", "/v1/usage/largest", "prefixes", {
        pattern,
        "stored-at": storedAt,
        ...options,
      }),
    queues: ({ schedules, ...options } = {}) =>
      schedules
        ? get<QueuePage>("list the schedules of all logs", "/v1/queues", "schedules", {
          schedules: 1,
          ...options,
        }).catch(
          explainSchedules,
        )
        : get("list the queues", "/v1/queues", "consumers", options),
  }));
}
