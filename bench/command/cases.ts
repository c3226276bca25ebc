/**
 * The benchmark cases. Each is a module in bench/cases, named with `_` for `-`, that runs when it is imported and calls
 * `parseFlags` before it does anything else.
 */
export const cases = {
  cluster: "puts, linearizable gets and appends on three nodes, compared with etcd",
  compare: "CPU time of calls at light load, compared with the last release, another build or etcd",
  "one-caller": "a loop of awaited puts or gets, compared with etcd, bare servers and another build",
  clients: "puts and gets through each system's npm client, compared with etcd and NATS",
  etcd: "puts and linearizable reads of one etcd client, against etcd and our etcd port",
  fanout: "puts with 1 000 watchers, and 100 000 watches, compared with etcd",
  readers:
    "catching up on a log, and thousands of tails, watchers and listeners, compared with NATS and etcd",
  txn: "transactions over one and two groups, compared with puts",
  scans: "scans over HTTP, compared with a bare server",
  large: "CPU time per KB of large puts",
  locks: "lock hand-over with thousands of waiting clients",
  queue: "CPU time per job, and the throughput of consume",
  jobs: "jobs per second and the time to the handler, beside BullMQ and with a backlog",
  "state-machine": "calls of a replicated state machine compared with appends, and a snapshot of 1 GB",
  watches: "put throughput with many open watches and message streams",
  "many-watches": "memory and CPU time of 100 000 watches of the library",
  overload: "three nodes under ten times their peak load",
  refusals: "CPU time of rejecting requests in the runtime alone",
  "bad-tokens": "valid callers during a flood of unknown tokens and forged JWTs",
  failover: "how long writes pause when a node, link or disk fails",
  groups: "latency of a healthy group while another group fails",
  changes: "how long writes pause during membership and placement changes",
  "replace-node": "time to replace a lost node that held gigabytes",
  traffic: "packets and bytes per put and idle node with 3 to 100 regions, on a virtual clock",
  "lone-transaction": "packets of one transaction for two regions, on a virtual clock",
  "call-path": "CPU time of local and forwarded puts, gets and watch events",
  quotas: "CPU time that a quota for 50 000 tenants adds to a put, and what tenants still share",
  phases: "CPU time that timing the phases and sampling the keys adds to a put",
  "many-regions": "CPU time of a put with 1, 3 and 10 regions of real nodes",
  "unused-global": "CPU time that a global prefix costs nine real nodes while nobody uses it",
  "cross-region": "cost of commands for two regions, and local latency during them, on nine real nodes",
  reads: "leased, bounded and session reads in three regions, and what leases cost writers",
  outage: "a ten-minute outage of one region",
  footprint: "start-up time, idle CPU time and memory",
  start: "start-up time and memory, with and without the etcd port, and of another build",
  scale: "thousands of groups, nine nodes, and 50 000 logs",
  vertical: "puts and gets of a region that grows from three nodes, and the cost of a forwarded put",
  tenants: "a home region for each of 50 000 tenants, and the cost and rate of moving keys",
  store: "a data set larger than memory",
  size:
    "a node with millions of random keys, sessions or logs: puts, pauses and starts, compared with the last release",
  full: "nodes under a memory limit, filled with each kind of state until they refuse it",
  space: "how soon deleted values leave the disk",
  history: "what the history costs a put, and its memory",
  "journal-bound": "directory size under continuous 1 MiB writes",
  link: "latency and throughput of a link between two nodes",
  lossy: "puts over a long path that loses packets, for each link driver, compared with etcd",
  transfers: "catch-up, checkpoint transfer, and moves of keys and logs over a long path",
  journal: "durable appends and recovery of the journal alone",
  machine: "CPU time and memory of the state machines alone",
  snapshot: "checkpointing under writes, and restoring",
  "state-check": "CPU time of one replica state check",
  engines: "the storage engine compared with node:sqlite",
} as const;

export type CaseName = keyof typeof cases;

export const defaultCase: CaseName = "cluster";
