/** The routes that change the cluster's configuration. */
import { guarded } from "./failures.ts";
import type { Failure, Operation } from "./operation.ts";
import { timeout } from "./parameters.ts";
import { ref } from "./schema_fields.ts";

/** Errors that any mutating request can return. */
const mutating: readonly Failure[] = [...guarded, "unsupported-type", "draining"];
const errors: readonly Failure[] = [...mutating, "timeout", "disk-full"];
const changed = {
  description: "The target configuration, and the steps still pending.",
  body: { json: "Config" },
} as const;
const changes = { answers: { 200: changed }, errors };
const creates = { answers: { 201: changed }, errors };

export const clusterOperations: Readonly<Record<string, Operation>> = {
  "GET /v1/config": {
    id: "getConfig",
    summary: "Get the cluster configuration",
    details: "`pending` lists all unfinished changes, also those of other callers. A cancelled move leaves " +
      "this list too, so check where the data is. `moves` and `logMoves` have each move's `state`, " +
      "`cancellable` and `blockedBy`. `moveJobs` has the number of `ranges` of each move job, and how " +
      "many have `moved`.",
    answers: { 200: { description: "Nodes, groups and pending changes.", body: { json: "Config" } } },
    errors: guarded,
    curl: "curl localhost:4100/v1/config",
  },
  "POST /v1/nodes": {
    id: "inviteNode",
    summary: "Invite a node to the cluster",
    details:
      "The response contains an invitation for `carillon start --join`. It is a secret, and can be used once, within one hour.",
    answers: { 201: { description: "The node is invited.", body: { json: "Invitation" } } },
    errors,
    curl: 'curl -X POST "localhost:4100/v1/nodes?name=iad-4&dry-run"',
  },
  "DELETE /v1/nodes/{node}": {
    id: "removeNode",
    summary: "Remove a node or a host permanently",
    details:
      "Its groups are first reconfigured without it. Removing a node that is already removed succeeds.",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/nodes/iad-4?dry-run"',
  },
  "PUT /v1/nodes/{node}/drain": {
    id: "drainNode",
    summary: "Drain a node, a host or a zone",
    details: "A drained node coordinates no groups, and its `/readyz` fails, so load balancers avoid it.",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/nodes/n1/drain?dry-run"',
  },
  "DELETE /v1/nodes/{node}/drain": {
    id: "undrainNode",
    summary: "Return a drained node to service",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/nodes/n1/drain?dry-run"',
  },
  "GET /v1/nodes/{node}/may-stop": {
    id: "mayStop",
    summary: "Ask whether a node, a host or a zone may stop",
    details: "Several names are separated by commas. Every answer has the status 200.",
    answers: { 200: { description: "`yes`, `not-yet` or `pause`, and why.", body: { json: "StopAnswer" } } },
    errors: guarded,
    curl: "curl localhost:4100/v1/nodes/n1/may-stop",
  },
  "PUT /v1/nodes/{node}/successor": {
    id: "replaceNode",
    summary: "Replace a lost node with another in all its groups",
    details: "Idempotent. Refused if the node was already removed or has a different successor.",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/nodes/gone/successor?by=n1&dry-run"',
  },
  "GET /v1/recovery": {
    id: "listLosses",
    summary: "List the groups that have lost their quorum",
    details:
      "The list is empty while every group has a quorum. `silent` lists the members that this node cannot reach; a recovery must name all of them.",
    answers: {
      200: { description: "The missing nodes, and the most up-to-date survivor.", body: { json: "Losses" } },
    },
    errors: guarded,
    curl: "curl localhost:4100/v1/recovery",
  },
  "POST /v1/recovery": {
    id: "recover",
    summary: "Force recovery without permanently lost nodes",
    details:
      "This node becomes the only acceptor of the groups in which it is the most up-to-date survivor. Writes that only the lost nodes had are lost. The request is refused while they are still connected. `carillon recover` performs all steps.",
    answers: { 200: { description: "The recovered groups.", body: { json: "Recovered" } } },
    errors: mutating,
    curl: 'curl -X POST "localhost:4100/v1/recovery?lost=gone-1,gone-2"',
  },
  "DELETE /v1/recovery": {
    id: "endRecovery",
    summary: "Remove the lost nodes after their groups have recovered",
    details: "It ends with a repair, and fails if a finding remains.",
    answers: { 200: { description: "The configuration, and what was lost.", body: { json: "Recovery" } } },
    errors: [...errors, "corrupt"],
    curl: 'curl -X DELETE "localhost:4100/v1/recovery?lost=gone-1,gone-2"',
  },
  "POST /v1/recovery/abandon": {
    id: "abandonRecovery",
    summary: "Abandon an unfinished recovery",
    details:
      "Call it at a node that the recovery took for lost. The survivor then sets its own writes aside, and rolls back.",
    ...changes,
    curl: "curl -X POST localhost:4100/v1/recovery/abandon",
  },
  "GET /v1/check": {
    id: "checkCluster",
    summary: "Compare the groups with each other, the configuration and the catalog",
    answers: {
      200: { description: "The findings, and the groups that did not respond.", body: { json: "Check" } },
    },
    errors: guarded,
    curl: "curl localhost:4100/v1/check",
  },
  "POST /v1/repair": {
    id: "repairCluster",
    summary: "Repair what the check finds",
    answers: {
      200: { description: "What was changed or lost, and what remains.", body: { json: "Repair" } },
    },
    errors,
    curl: "curl -X POST localhost:4100/v1/repair",
  },
  "POST /v1/restores": {
    id: "announceRestore",
    summary: "Announce that a backup is about to be restored",
    details: "Reads and watches from before the cluster's first write then get `compacted`.",
    answers: { 200: { description: "The restore is announced.", body: { json: "Announced" } } },
    errors,
    curl: "curl -X POST localhost:4100/v1/restores",
  },
  "PUT /v1/restores": {
    id: "beginRestore",
    summary: "Close data for a restore",
    details:
      "Calls for it then get 503 `joining`, unless they have the header `Carillon-Restore` and the right `admin`.",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/restores?backup=monday"',
  },
  "DELETE /v1/restores": {
    id: "finishRestore",
    summary: "Open what is closed for a restore",
    details: "Applications then see whatever data it has. The loss of given-up groups counts as accepted.",
    ...changes,
    curl: "curl -X DELETE localhost:4100/v1/restores",
  },
  "POST /v1/upgrade": {
    id: "finishUpgrade",
    summary: "Finish a held upgrade",
    details:
      "Raises the command level if all nodes are upgraded. Earlier releases cannot run in the cluster afterwards.",
    answers: { 200: { description: "The cluster's command level.", body: { json: "Upgraded" } } },
    errors,
    curl: "curl -X POST localhost:4100/v1/upgrade",
  },
  "POST /v1/regions": {
    id: "addRegion",
    summary: "Give a region a group and a key prefix",
    details:
      "Its nodes must have joined. The cluster chooses the group's acceptors and learners from then on. By default, `survive` is `node`, `replicas` is `home`, and `local-reads` is `none`.",
    ...creates,
    curl: 'curl -X POST "localhost:4100/v1/regions?name=local&survive=node&replicas=home"',
  },
  "PUT /v1/regions/{region}": {
    id: "setRegion",
    summary: "Change what a region's group survives, where its replicas are, or where reads are local",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/regions/local?replicas=all&dry-run"',
  },
  "DELETE /v1/regions/{region}": {
    id: "removeRegion",
    summary: "Remove a region's policy and group",
    details: "Its nodes stay in the cluster. Removing a region that is already removed succeeds.",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/regions/local?keep-group"',
  },
  "PUT /v1/global": {
    id: "addGlobal",
    summary: "Make the keys and logs with a prefix global",
    details:
      "They survive the loss of any region, and linearizable reads of them are local in all. The cluster chooses the roles of their group.",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/global?prefix=global/&dry-run"',
  },
  "DELETE /v1/global": {
    id: "removeGlobal",
    summary: "Move global keys and logs back to a region",
    details: "The group is removed with the last ones. A prefix that is not global is not an error.",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/global?prefix=global/"',
  },
  "GET /v1/writes": {
    id: "listWrites",
    summary: "Estimate which keys clients write through this node",
    details: "From a sample of the last ten minutes. The list is empty while all nodes are in one region.",
    answers: { 200: { description: "Key prefixes, the most written first.", body: { json: "Writes" } } },
    errors: guarded,
    curl: "curl localhost:4100/v1/writes",
  },
  "GET /v1/backup/check": {
    id: "checkBackups",
    summary: "Test this node's destination of scheduled backups",
    details: "The node writes, lists, reads and deletes a small file there. Ask every node with `node`.",
    answers: {
      200: { description: "The result, also if the test has failed.", body: { json: "BackupCheck" } },
    },
    errors: guarded,
    curl: "curl localhost:4100/v1/backup/check",
  },
  "GET /v1/usage": {
    id: "getUsage",
    summary: "Get the size and load of key ranges, and the hottest prefixes",
    details: "The load is that of this node's clients. Ask every node with `node`, and add it up.",
    answers: { 200: { description: "Ranges and prefixes.", body: { json: "Usage" } } },
    errors: guarded,
    curl: "curl localhost:4100/v1/usage",
  },
  "GET /v1/balance": {
    id: "getBalance",
    summary: "Get the pressure on each region's shards, and what its balancer does next",
    answers: { 200: { description: "The regions that have `shards`.", body: { json: "Balance" } } },
    errors: guarded,
    curl: "curl localhost:4100/v1/balance",
  },
  "GET /v1/unmet": {
    id: "listUnmet",
    summary: "List the cluster's unmet goals",
    details: "The node asks all its peers, so poll `pending` of the configuration to wait for a change.",
    answers: { 200: { description: "The unmet goals of the whole cluster.", body: { json: "Unmet" } } },
    errors: guarded,
    curl: "curl localhost:4100/v1/unmet",
  },
  "POST /v1/groups": {
    id: "addGroup",
    summary: "Add a group",
    details: "The new group has no keys. Use `PUT /v1/groups/{group}/keys` to move some to it.",
    ...creates,
    curl: 'curl -X POST "localhost:4100/v1/groups?name=asia&acceptors=n1&dry-run"',
  },
  "PUT /v1/groups": {
    id: "addGroups",
    summary: "Add several groups, of which some may span others",
    details: "All are added, or none. A group can span only those that are added with it.",
    query: { timeout: timeout("How long the body may take to arrive. By default, it may pause for 10 s.") },
    needsBody: true,
    body: { "application/json": { schema: ref("NewGroups"), example: { groups: [] } } },
    ...changes,
    errors: [...errors, "too-large", [408, "timeout"]],
    curl: `curl -X PUT localhost:4100/v1/groups -d '{"groups":[]}'`,
  },
  "PUT /v1/groups/{group}/keys": {
    id: "moveKeys",
    summary: "Move keys to a group",
    details:
      "The old groups serve the keys until the copy is complete, and watches follow the keys. A move out of " +
      "a region ends their history. With `prefix`, the logs that begin with it move too.",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/groups/eu/keys?from=asia/&to=asia0&dry-run"',
  },
  "DELETE /v1/groups/{group}/keys": {
    id: "cancelMoves",
    summary: "Cancel moves of keys to a group",
    details:
      "Each move to the group that has keys in the range is cancelled as a whole, and its keys stay where they were. The " +
      "group need not be reachable. It is refused once the group may have accepted writes of the keys.",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/groups/eu/keys?from=asia/&to=asia0&dry-run"',
  },
  "PUT /v1/groups/{group}/logs": {
    id: "moveLogs",
    summary: "Move logs to a group",
    details:
      "The logs keep their records, offsets, retention and consumers, and stay in use. Without parameters, all " +
      "logs move. `logMoves` shows the progress.",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/groups/eu/logs?prefix=eu/&dry-run"',
  },
  "DELETE /v1/groups/{group}/logs": {
    id: "cancelLogMoves",
    summary: "Cancel moves of logs to a group",
    details:
      "Each move to the group that includes some of these logs is cancelled. Logs that have finished copying stay in the " +
      "group, which need not be reachable.",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/groups/eu/logs?prefix=eu/&dry-run"',
  },
  "PUT /v1/splits": {
    id: "splitKeys",
    summary: "Split a range of keys between two groups",
    details: "The keys from `key` to the end of their range move to the group.",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/splits?key=user/n&group=eu&dry-run"',
  },
  "DELETE /v1/splits": {
    id: "mergeKeys",
    summary: "Merge two ranges of keys",
    details:
      "The range that begins at `key` moves to the group of the range before it. If none begins there, nothing changes.",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/splits?key=user/n&dry-run"',
  },
  "DELETE /v1/groups/{group}": {
    id: "removeGroup",
    summary: "Remove a group that has no keys and no logs",
    details: "Removing a group that is already removed succeeds. The group's id is never reused.",
    ...changes,
    curl: 'curl -X DELETE "localhost:4100/v1/groups/asia?dry-run"',
  },
  "PUT /v1/groups/{group}": {
    id: "setGroup",
    summary: "Change a group's acceptors, learners or quorums",
    ...changes,
    curl: 'curl -X PUT "localhost:4100/v1/groups/eu?acceptors=n1&dry-run"',
  },
};
