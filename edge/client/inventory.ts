/** `usage`, `largest` and `queues` over HTTP. */
import type { Inventory, InventoryOptions, QueuePage } from "../../services/api.ts";
import { checkedInventory } from "../library/inventory.ts";
import { documentIn, documentsOf } from "./items.ts";
import type { Transport } from "./transport.ts";

export function remoteInventory(transport: Transport): Inventory {
  /** `list`: a field that a valid response has. */
  async function get<T>(route: string, list: keyof T & string, given: object): Promise<T> {
    const { signal, timeoutMs, ...fields }: InventoryOptions = given;
    const query = Object.entries(fields).flatMap(([name, value]): [string, string][] =>
      value === undefined ? [] : [[name, String(value)]]
    );
    const path = `${route}?${new URLSearchParams(query)}`;
    const document = documentIn(await transport.callNow({ method: "GET", path, signal, timeoutMs }));
    documentsOf(document, list);
    return document as unknown as T;
  }
  return checkedInventory(() => ({
    usage: (prefix, options) => get("/v1/usage/prefix", "regions", { prefix, ...options }),
    largest: (pattern, { storedAt, ...options } = {}) =>
      get("/v1/usage/largest", "prefixes", { pattern, "stored-at": storedAt, ...options }),
    queues: ({ schedules, ...options } = {}) =>
      schedules
        ? get<QueuePage>("/v1/queues", "schedules", { schedules: 1, ...options })
        : get("/v1/queues", "consumers", options),
  }));
}
