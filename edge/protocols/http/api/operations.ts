/** All operations of the HTTP API. */
import { clusterOperations } from "./cluster.ts";
import { backupOperations } from "./backup.ts";
import { batchOperations } from "./batch.ts";
import { credentialOperations } from "./credentials.ts";
import { kvOperations } from "./kv.ts";
import { logOperations } from "./logs.ts";
import { messageOperations } from "./messages.ts";
import { nodeOperations } from "./node.ts";
import type { Operation } from "./operation.ts";
import { queueOperations } from "./queues.ts";
import { txnOperations } from "./txn.ts";
import { publicPaths } from "../public_paths.ts";

/** By method and path, such as `GET /v1/kv/{key}`. */
type Operations = Readonly<Record<string, Operation>>;

interface Family {
  readonly name: string;
  readonly description: string;
  readonly operations: Operations;
}

export const families: readonly Family[] = [
  { name: "Keys", description: "Entries of the key-value store.", operations: kvOperations },
  { name: "Logs", description: "Logs and their records.", operations: logOperations },
  { name: "Transactions", description: "Atomic operations on keys and logs.", operations: txnOperations },
  { name: "Batches", description: "Independent calls in one request.", operations: batchOperations },
  { name: "Queues", description: "Logs as work queues.", operations: queueOperations },
  {
    name: "Messages",
    description: "Atomic multicast, and the total order of commands.",
    operations: messageOperations,
  },
  {
    name: "Cluster",
    description: "Membership, regions, groups and key ranges.",
    operations: clusterOperations,
  },
  { name: "Access", description: "Credentials and the audit trail.", operations: credentialOperations },
  { name: "Backups", description: "Consistent snapshots of all data.", operations: backupOperations },
  { name: "Node", description: "The node, the cluster and this API.", operations: nodeOperations },
];

export const operations: Operations = Object.assign({}, ...families.map((family) => family.operations));

/** Whether requests to this path need the node's token, if it has one. They may also be for another node. */
export function isGuarded(path: string): boolean {
  return !publicPaths.has(path);
}
