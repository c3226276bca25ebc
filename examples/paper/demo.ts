/** The program of docs/start/paper.md. */
import { showBank } from "./bank.ts";
import { startCluster } from "./cluster.ts";
import { showOrder } from "./order.ts";
import { showOutage } from "./outage.ts";

await using cluster = await startCluster();
console.log("1. Three listeners, each of two groups (fra>iad: sent in fra, to the group iad)\n");
await showOrder(cluster);
console.log("\n2. A bank in three partitions\n");
await showBank(cluster);
console.log("\n3. A region is cut off\n");
await showOutage(cluster);
