/** All routes of the HTTP API, in the order of /openapi.json. */
import { clusterOperations } from "./api/cluster.ts";
import { credentialOperations } from "./api/credentials.ts";
import type { Family, Routes } from "./route.ts";
import { adminRoutes } from "./routes/admin.ts";
import { backupRoutes } from "./routes/backup.ts";
import { batchRoutes } from "./routes/batch.ts";
import { statusRoutes } from "./routes/cluster.ts";
import { docsRoutes } from "./routes/docs.ts";
import { eventRoutes } from "./routes/event.ts";
import { healthRoutes } from "./routes/health.ts";
import { importRoutes } from "./routes/import.ts";
import { queueListRoutes, usageRoutes } from "./routes/inventory.ts";
import { kvRoutes } from "./routes/kv.ts";
import { logRoutes } from "./routes/log.ts";
import { messageRoutes } from "./routes/multicast.ts";
import { eraseRoutes } from "./routes/erase.ts";
import { placementRoutes } from "./routes/placement.ts";
import { queueRoutes } from "./routes/queue.ts";
import { txnRoutes } from "./routes/txn.ts";
import { watchRoutes } from "./routes/watch.ts";

export const families: readonly Family[] = [
  {
    name: "Keys",
    description: "Entries of the key-value store.",
    routes: { ...kvRoutes, ...importRoutes, ...watchRoutes },
  },
  { name: "Logs", description: "Logs and their records.", routes: logRoutes },
  { name: "Transactions", description: "Atomic operations on keys and logs.", routes: txnRoutes },
  { name: "Batches", description: "Independent calls in one request.", routes: batchRoutes },
  { name: "Queues", description: "Logs as work queues.", routes: { ...queueListRoutes, ...queueRoutes } },
  {
    name: "Messages",
    description: "Atomic multicast, and the total order of commands.",
    routes: messageRoutes,
  },
  { name: "Usage", description: "What prefixes store.", routes: usageRoutes },
  { name: "Placement", description: "The home region of a prefix.", routes: placementRoutes },
  { name: "Erasure", description: "Permanent removal of data.", routes: eraseRoutes },
  {
    name: "Cluster",
    description:
      "Membership, regions, groups and key ranges. Changes are idempotent, and `/v1/config` shows their progress.",
    routes: adminRoutes(clusterOperations),
  },
  {
    name: "Access",
    description: "Credentials, quotas and the audit trail.",
    routes: adminRoutes(credentialOperations),
  },
  { name: "Backups", description: "Consistent snapshots of all data.", routes: backupRoutes },
  {
    name: "Node",
    description: "The node, the cluster and this API.",
    routes: { ...statusRoutes, ...eventRoutes, ...healthRoutes, ...docsRoutes(() => families) },
  },
];

export const operations: Routes = Object.assign({}, ...families.map((family) => family.routes));
