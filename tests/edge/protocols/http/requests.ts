/** Makes requests from the description of the API: one that works for each operation, and variations of it. */
import type { Operation } from "../../../../edge/protocols/http/api/operation.ts";
import { operations } from "../../../../edge/protocols/http/routes.ts";
import { paths } from "../../../../edge/protocols/http/api/parameters.ts";
import type { TestNode } from "./nodes.ts";

export interface Described {
  readonly operation: Operation;
  readonly method: string;
  readonly path: string;
}

export const described: readonly Described[] = Object.entries(operations).map(([route, operation]) => {
  const [method, path] = route.split(" ") as [string, string];
  return { operation, method, path };
});

export const writes: readonly Described[] = described.filter(({ method }) => method !== "GET");

export function called(...ids: readonly string[]): Described[] {
  return described.filter(({ operation: { id } }) => ids.includes(id));
}

/** What a request has besides what its operation needs. */
export interface Additions {
  readonly path?: Readonly<Record<string, string>>;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: BodyInit;
}

/** The bodies of operations that read JSON. All others take any text. */
const bodies: Readonly<Record<string, string>> = {
  addGroups: '{"groups":[]}',
  createLog: "{}",
  createToken: '{"name":"shop","grants":[{"kind":"keys","prefix":"shop/","rights":["write"]}]}',
  importCredentials: '{"credentials":[]}',
  trimLog: '{"before":0}',
  putEntries: '{"key":"user/ada","text":"hello"}',
  commitTransaction: '{"ops":[{"put":"user/ada","text":"hello"}]}',
  takeSnapshot: '{"ranges":[{"start":"user/ada","end":"user/ada\\u0000"}]}',
  runBatch: '{"calls":[{"put":"user/ada","text":"hello"}]}',
  appendToLogs: '{"logs":["audit"],"records":[{"text":"a"}]}',
  delayRecords: '{"delays":[{"offset":0,"untilMs":1769860800000}]}',
  restoreJobs: "",
  moveConsumer: '{"unfinished":[0]}',
  // The record with this offset is finished, so it does not matter which job this was.
  settleRecords: '{"done":["0-1-1"]}',
};

/** Nodes, groups and logs that are gone: to take them out once more is no error. */
const gone: Readonly<Record<string, string>> = {
  removeNode: "iad-4",
  replaceNode: "gone",
  removeGroup: "gone",
  deleteLog: "old",
};

/** Makes the request of `replaceNode` a repetition, which a single node can answer. */
export async function replaceGone(
  { request }: TestNode,
  headers: Record<string, string> = {},
): Promise<void> {
  for (const what of [...called("inviteNode"), ...called("replaceNode")]) {
    const query = what.operation.id === "inviteNode" ? { name: "gone" } : {};
    const response = await request(...requestFor(what, { path: { node: "gone" }, query, headers }));
    const text = await response.text();
    if (!response.ok) throw new Error(text);
  }
}

const wholes: Readonly<
  Record<string, { readonly usual: Record<string, string>; readonly others: readonly string[] }>
> = {
  setSchedule: { usual: { cron: "0 0 29 2 *" }, others: ["every", "cron"] },
  addEntry: { usual: { prefix: "jobs/" }, others: ["prefix64"] },
  incrementEntry: { usual: { key: "hits/ada" }, others: ["key64"] },
  renewEntry: { usual: { key: "user/ada" }, others: ["key64"] },
  revertEntries: {
    // The example of `to` is before the node's first write, which is refused unless the range is empty.
    usual: { prefix: "user/none/" },
    others: ["key", "key64", "prefix", "prefix64", "start", "start64", "end", "end64", "everything"],
  },
  purgeEntries: {
    usual: { prefix: "user/none/" },
    others: ["key", "key64", "prefix", "prefix64", "start", "start64", "end", "end64", "everything"],
  },
  deleteEntries: {
    usual: { key64: btoa("user/ada") },
    others: ["key64", "prefix", "prefix64", "start", "start64", "end", "end64", "everything"],
  },
};

export function requestFor(
  { operation, method, path }: Described,
  additions: Additions = {},
): [string, RequestInit] {
  const { id, query = {} } = operation;
  const needed = Object.entries(query).filter(([, { required }]) => required).map(([name, { example }]) => [
    name,
    example,
  ]);
  // Streams end after their first item, and the body must not repeat the URL's parameters.
  const ends = path === "/v1/watch" || path === "/v1/deliveries" || path === "/v1/order"
    ? { limit: "1" }
    : {};
  // It needs one limit, whichever it is.
  const limit = id === "retainLog"
    ? { "max-records": "1000000" }
    : id === "setQuota"
    ? { keys: "1000000", replace: "1" }
    : {};
  // Likewise, one of several parameters selects the keys.
  const keys = wholes[id];
  const isSpecified = keys === undefined ||
    Object.keys(additions.query ?? {}).some((name) => keys.others.includes(name));
  const search = new URLSearchParams({
    ...Object.fromEntries(needed),
    ...(isSpecified ? {} : keys.usual),
    ...ends,
    ...limit,
    ...id === "addGlobal" && { "dry-run": "1" },
    ...id === "revertEntries" && { "dry-run": "1" },
    // The only region has no other to which its keys could move.
    ...id === "removeRegion" && additions.query?.["to"] === undefined && { "keep-group": "1" },
    ...id === "removeGlobal" && { all: "1" },
    ...additions.query,
  });
  const filled = path.replace(
    /\{(\w+)\}/g,
    (_, name) => additions.path?.[name] ?? gone[id] ?? paths[name]!.example,
  );
  const repeated = search.has("before") || search.has("logs");
  return [`${filled}${search.size === 0 ? "" : `?${search}`}`, {
    method,
    headers: {
      ...(id === "putEntries" ? { "content-type": "application/x-ndjson" } : {}),
      ...Object.fromEntries(
        Object.entries(operation.headers ?? {}).filter(([, { required }]) => required)
          .map(([name, { example }]) => [name, example]),
      ),
      ...additions.headers,
    },
    ...(operation.body === undefined
      ? {}
      : { body: additions.body ?? (repeated && id === "trimLog" ? "{}" : bodies[id] ?? "hello") }),
    ...(additions.body instanceof ReadableStream ? { duplex: "half" } : {}),
  }];
}
