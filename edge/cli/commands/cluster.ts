/** Commands that reconfigure a running cluster. */
import type { Command, Flag } from "../command.ts";
import { waitForErasure } from "./flags.ts";

const dryRun: Flag = { name: "dry-run", help: "show the result without changing anything" };
const node = { name: "NODE", help: "name of a node" };
const region = { name: "REGION", help: "name of the region" };
const policy: readonly Flag[] = [
  {
    name: "survive",
    value: "node|region",
    help:
      "the failure after which it still accepts writes; region costs each write a round trip to the nearest other one",
  },
  {
    name: "replicas",
    value: "home|all|REGION,…",
    help: "where its data is stored, besides on its acceptors",
  },
  {
    name: "local-reads",
    value: "none|home|all",
    help: "where linearizable reads need no round trip; writes then wait for every replica there",
  },
  {
    name: "shards",
    value: "auto|N|off",
    help: "its groups, each on 3 nodes; auto is one for every 3 nodes, and off one group on all nodes",
  },
  { name: "spares", value: "N", help: "nodes that auto holds back, to replace silent ones" },
  {
    name: "together",
    value: "PATTERN",
    many: true,
    help:
      "keys and logs that stay in one shard, such as 'fra/tenant/*/'. It replaces the earlier patterns; none removes them",
  },
  {
    name: "replace-after",
    value: "TIME|never|default",
    help:
      "how long a node may be silent until its roles go to another (default: 10m with shards, else never)",
  },
  { name: "balance", value: "on|off", help: "whether keys move between its shards automatically" },
];
const notes = [
  "The command reports what it is waiting for. It is safe to interrupt and repeat: the cluster continues the change.",
];
const hostNote = "If a node has the same name as a host, write node:NAME or host:NAME.";

const noPin: Flag = { name: "no-pin", help: "let the balancer move them out of the named shard again" };
const oneLog = { name: "LOG", help: "one log, with its dead-letter log LOG-failed", optional: true };
const logFlags = [
  { name: "prefix", value: "TEXT", help: "the logs that begin with this, instead of LOG" },
  { name: "source", value: "GROUP", help: "only the logs that are in this group" },
  dryRun,
];

export const clusterCommands: readonly Command[] = [
  {
    words: ["nodes", "ls"],
    summary: "list the nodes and pending changes",
    client: true,
    examples: ["nodes ls", "nodes ls --json | jq .pending"],
    run: async (call) => (await import("../cluster/cluster.ts")).nodes(call),
  },
  {
    words: ["nodes", "invite"],
    summary: "add a node: print the command that joins a new machine to the cluster",
    operands: [{ name: "NODE", help: "names of the new nodes", many: true }],
    flags: [
      { name: "region", value: "REGION", help: "region of the node (default: local)" },
      {
        name: "zone",
        value: "ZONE",
        help: "node.zone for the printed command; replicas avoid sharing a zone",
      },
      {
        name: "host",
        value: "HOST,…",
        help:
          "node.host for the printed command, if a machine runs several nodes; one for all, or one for each",
      },
      {
        name: "link",
        value: "HOST:PORT",
        help: "address at which other nodes reach it (default: NODE:4101)",
      },
      { name: "http", value: "URL", help: "advertised URL of its HTTP API (default: http://NODE:4100)" },
      dryRun,
    ],
    client: true,
    examples: [
      "nodes invite iad-4 --region iad",
      "nodes invite syd-1 syd-2 syd-3 --region syd --link {node}.internal:4101",
      "nodes invite iad-4 --link 10.0.4.7:4101 --http http://10.0.4.7:4100",
    ],
    notes: [
      "The invitation expires after one hour. In a region that has been added, the region's policy gives the node its roles. It also replicates every other group that all nodes replicate; make it an acceptor of those with carillon groups set.",
      "For several nodes, --link and --http take one address each, separated by commas, or a pattern with {node}.",
    ],
    run: async (call) => (await import("../cluster/invite.ts")).invite(call),
  },
  {
    words: ["nodes", "replace"],
    summary: "transfer the votes and replicas of a lost node to another node",
    operands: [node],
    flags: [{ name: "by", value: "NODE", help: "the replacement node" }, dryRun],
    client: true,
    examples: ["nodes replace fra-2 --by fra-4"],
    notes,
    run: async (call) => (await import("../cluster/cluster.ts")).replace(call),
  },
  {
    words: ["nodes", "drain"],
    summary: "take nodes or a machine out of service, or ask whether they may stop",
    operands: [{ name: "NODE", help: "names of nodes, hosts or zones", many: true }],
    flags: [
      { name: "ask", help: "only ask whether they may stop together; change nothing" },
      { name: "wait", value: "TIME", help: "ask again for up to this long while the answer is not yet" },
      { name: "undo", help: "return them to service" },
      dryRun,
    ],
    client: true,
    examples: [
      "nodes drain fra-2",
      "nodes drain fra-2 --undo",
      "nodes drain host:db2 --ask",
      "nodes drain host:db2 --wait 10m  # exits with 0 when the machine may stop",
    ],
    notes: [
      "A drained node stops coordinating and reports not ready. It keeps its data and its votes.",
      "With --ask or --wait, the exit code is the answer: 0 for yes, 5 for not yet, and 4 if a group pauses without them.",
      hostNote,
    ],
    run: async (call) => (await import("../cluster/drain.ts")).drain(call),
  },
  {
    words: ["nodes", "remove"],
    summary: "remove nodes or a machine from the cluster permanently",
    operands: [{ name: "NODE", help: "names of nodes or hosts", many: true }],
    flags: [dryRun],
    client: true,
    examples: ["nodes remove fra-2 --dry-run", "nodes remove fra-2", "nodes remove host:db2"],
    notes: [hostNote, ...notes],
    run: async (call) => (await import("../cluster/cluster.ts")).remove(call),
  },
  {
    words: ["recover"],
    summary: "restore a quorum after most acceptors of a group are permanently lost",
    flags: [{
      name: "lose",
      value: "NODE,…",
      help: "the lost nodes; writes that only they stored are lost too",
    }, {
      name: "give-up",
      value: "REGION,…",
      help: "regions or groups with no copy left; they continue empty",
    }, {
      name: "restoring",
      value: "BACKUP",
      help: "with --give-up, refuse applications there until the backup of this name is restored",
    }, {
      name: "force",
      help: "remove the lost nodes although every group has a quorum without them",
    }, {
      name: "repair",
      help: "only repair what doctor finds among the groups, as every recovery does",
    }, {
      name: "abandon",
      help: "give up an unfinished recovery whose lost nodes have returned; run it at one of them",
    }],
    client: true,
    examples: [
      "recover  # says what is lost, and changes nothing",
      "recover --lose fra-1,fra-2",
      "recover --lose sin-1,sin-2,sin-3 --give-up sin",
      "recover --lose sin-1,sin-2,sin-3 --give-up sin --restoring monday.carillon",
      "recover --repair",
      "recover --abandon",
    ],
    notes: [
      "Without --repair or --force, recovery is refused while every group has a quorum.",
      "It is also refused while a node that --lose does not name is unreachable.",
      "So it is while a named node is connected to a survivor, or still has a quorum.",
      "Named nodes are removed, unless they are up with an empty disk.",
    ],
    run: async (call) =>
      call.on("abandon")
        ? (await import("../cluster/abandon.ts")).abandon(call)
        : (await import("../cluster/recover.ts")).recover(call),
  },
  {
    words: ["config", "export"],
    summary: "print the cluster's current configuration as a configuration file",
    client: true,
    examples: ["config export > carillon.toml", "config export | diff carillon.toml -"],
    run: async (call) => (await import("../cluster/export.ts")).exportConfig(call),
  },
  {
    words: ["config", "apply"],
    summary: "apply an edited configuration file to the running cluster",
    operands: [{
      name: "FILE",
      help: "configuration file (default: $CARILLON_CONFIG, else carillon.toml)",
      optional: true,
    }],
    flags: [
      { name: "dry-run", help: "show the differences and the steps, and change nothing" },
      { name: "yes", help: "carry out the steps without asking" },
    ],
    insteadOf: { config: "give the file as an operand", c: "give the file as an operand" },
    client: true,
    examples: ["config apply --dry-run", "config apply", "config apply edited.toml --yes"],
    notes: [
      "It applies what the file specifies in [groups], [regions] and [global]. What the file omits stays as it is, so nothing is removed, and no setting returns to its default. A whole key range moves only if the file lists exactly that range for its new owner.",
      "An outdated file can specify old values, so begin with carillon config export, or read the steps.",
      "It is safe to interrupt and repeat: the repetition continues with the remaining steps.",
    ],
    run: async (call) => (await import("../cluster/apply.ts")).apply(call),
  },
  {
    words: ["regions", "ls"],
    summary:
      "list the regions: what each owns, what writes and reads cost there, and which failures it survives",
    client: true,
    examples: ["regions ls", "regions ls --json | jq '.[].storedIn'"],
    run: async (call) => (await import("../cluster/regions.ts")).regions(call),
  },
  {
    words: ["regions", "add"],
    summary: "give a region a group and a key prefix, so that its writes are ordered there",
    operands: [region],
    flags: [
      ...policy,
      { name: "prefix", value: "PREFIX", help: "the keys that move to it (default: REGION/)" },
      { name: "group", value: "GROUP", help: "take over this group, with its keys, instead of adding one" },
      dryRun,
    ],
    client: true,
    examples: [
      "regions add syd  # survives a node, and keeps its data in syd",
      "regions add syd --survive region --replicas home",
      "regions add fra --group main --dry-run",
    ],
    notes: [
      "Invite and start its nodes first. The cluster chooses the acceptors and learners of the group, and keeps to the policy as nodes come and go.",
      ...notes,
    ],
    run: async (call) => (await import("../cluster/regions.ts")).addRegion(call),
  },
  {
    words: ["regions", "set"],
    summary: "change what a region survives, where its replicas and local reads are, or its shards",
    operands: [region],
    flags: [...policy, dryRun],
    client: true,
    examples: [
      "regions set syd --survive region --dry-run",
      "regions set syd --replicas sin,nrt",
      "regions set syd --local-reads home",
      "regions set syd --shards auto --together 'syd/tenant/*/'",
      "regions set syd --balance off",
    ],
    notes,
    run: async (call) => (await import("../cluster/regions.ts")).setRegion(call),
  },
  {
    words: ["regions", "remove"],
    summary: "move a region's keys away, and remove its group; its nodes stay",
    operands: [region],
    flags: [
      { name: "to", value: "REGION", help: "the region or group that gets its keys" },
      { name: "keep-group", help: "remove only the policy, so that groups set can change the group" },
      dryRun,
    ],
    client: true,
    examples: ["regions remove syd --to sin", "regions remove syd --keep-group"],
    notes,
    run: async (call) => (await import("../cluster/regions.ts")).removeRegion(call),
  },
  {
    words: ["global", "ls"],
    summary: "list the global prefixes, and what their writes and reads cost",
    client: true,
    examples: ["global ls"],
    run: async (call) => (await import("../cluster/global.ts")).listGlobal(call),
  },
  {
    words: ["global", "add"],
    summary: "make a prefix survive any region, and be read locally in all",
    operands: [{ name: "PREFIX", help: "the keys and logs that begin with this" }],
    flags: [
      { name: "group", value: "GROUP", help: "take over this group, with its keys (default: global)" },
      dryRun,
    ],
    client: true,
    examples: ["global add global/", "global add flags/ --dry-run"],
    notes: [
      "Every node stores the data and holds a read lease, so a write takes a round trip to the farthest region. The cluster keeps to this as regions come and go.",
      ...notes,
    ],
    run: async (call) => (await import("../cluster/global.ts")).addGlobal(call),
  },
  {
    words: ["global", "remove"],
    summary: "move a global prefix back to a region",
    operands: [{
      name: "PREFIX",
      help: "the keys and logs that begin with this (default: all)",
      optional: true,
    }],
    flags: [
      {
        name: "to",
        value: "REGION",
        help: "the region or group that gets them (default: that of the keys around them)",
      },
      {
        name: "keep-group",
        help: "remove only the policy and the leases, so that groups set can change the group",
      },
      dryRun,
    ],
    client: true,
    examples: ["global remove flags/", "global remove flags/ --to sin"],
    notes,
    run: async (call) => (await import("../cluster/global.ts")).removeGlobal(call),
  },
  {
    words: ["groups", "ls"],
    summary: "list the groups with their acceptors and learners",
    client: true,
    examples: ["groups ls"],
    run: async (call) => (await import("../cluster/cluster.ts")).groups(call),
  },
  {
    words: ["groups", "add"],
    summary: "add a group, to which keys can then be moved",
    operands: [{ name: "GROUP", help: "name of the new group" }],
    flags: [
      { name: "acceptors", value: "NODE,…", help: "the voting nodes, preferred coordinator first" },
      { name: "learners", value: "NODE,…", help: "the nodes that hold a replica (default: all nodes)" },
      {
        name: "spans",
        value: "GROUP,…",
        help:
          "not supported at runtime: list spanning groups in the configuration file before the first start",
      },
      dryRun,
    ],
    client: true,
    examples: [
      "groups add asia --acceptors sin-1,sin-2,sin-3",
      "groups add asia --acceptors sin-1,sin-2,sin-3 --learners sin-1,sin-2,sin-3,fra-1",
    ],
    run: async (call) => (await import("../cluster/cluster.ts")).addGroup(call),
  },
  {
    words: ["groups", "remove"],
    summary: "remove a group that has no keys and no logs",
    operands: [{ name: "GROUP", help: "name of the group" }],
    flags: [dryRun],
    client: true,
    examples: ["groups remove asia --dry-run", "groups remove asia"],
    notes,
    run: async (call) => (await import("../cluster/cluster.ts")).removeGroup(call),
  },
  {
    words: ["keys", "ls"],
    summary: "list the key ranges and their groups",
    flags: [
      { name: "prefix", value: "PREFIX", help: "only the ranges that have keys with this prefix" },
      { name: "group", value: "GROUP", help: "only the ranges of this group, or of its region" },
      { name: "all", help: "on a terminal, list more than the first 200" },
    ],
    client: true,
    examples: ["keys ls", "keys ls --prefix tenant/42/"],
    run: async (call) => (await import("../cluster/key_ranges.ts")).keys(call),
  },
  {
    words: ["keys", "stats"],
    summary: "show the size, reads, writes and conflicts of each key range",
    client: true,
    examples: ["keys stats"],
    run: async (call) => (await import("../cluster/key_usage.ts")).keyStats(call),
  },
  {
    words: ["keys", "top"],
    summary: "show the hottest prefixes and keys of the last ten minutes",
    flags: [{
      name: "by",
      value: "COLUMN",
      help: "sort by reads, writes or conflicts (default: reads and writes together)",
    }],
    client: true,
    examples: ["keys top", "keys top --by conflicts"],
    run: async (call) => (await import("../cluster/key_usage.ts")).topKeys(call),
  },
  {
    words: ["keys", "move"],
    summary: "move keys from any groups to another one, without downtime",
    operands: [{ name: "GROUP", help: "the target group or region" }],
    flags: [
      {
        name: "prefix",
        value: "PREFIX",
        help: "the keys and logs that begin with this, instead of --from and --before",
      },
      { name: "from", value: "KEY", help: "start of the range, inclusive (default: the first key)" },
      { name: "before", value: "KEY", help: "end of the range, exclusive (default: unbounded)" },
      {
        name: "deno",
        value: "PATH",
        help: 'the Deno KV keys of a database and prefix: app/eu is ["eu", …] in app',
      },
      noPin,
      waitForErasure,
      dryRun,
    ],
    client: true,
    examples: [
      "keys move syd --prefix tenant/42/",
      "keys move asia --from asia/ --before asia0 --dry-run",
      "keys move asia --from asia/ --before asia0",
      "keys move asia --deno app/asia",
    ],
    notes,
    run: async (call) => (await import("../cluster/key_ranges.ts")).moveKeys(call),
  },
  {
    words: ["keys", "cancel"],
    summary: "cancel key moves to a group, even if it is unreachable",
    operands: [{ name: "GROUP", help: "the target group of the moves" }],
    flags: [
      { name: "prefix", value: "PREFIX", help: "only moves of keys that begin with this" },
      { name: "from", value: "KEY", help: "only moves of keys at or after this key" },
      { name: "before", value: "KEY", help: "only moves of keys before this key" },
      { name: "deno", value: "PATH", help: "only moves of these Deno KV keys, as for keys move" },
      dryRun,
    ],
    client: true,
    examples: ["keys cancel asia --dry-run", "keys cancel asia --from asia/ --before asia0"],
    notes: [
      "A move is cancelled as a whole, and so is the job that has started it. It cannot be cancelled after its final copy, because the target group may already be accepting writes. The ranges that a job has moved stay there.",
    ],
    run: async (call) => (await import("../cluster/key_ranges.ts")).cancelMoves(call),
  },
  {
    words: ["log", "move"],
    summary: "move logs and their queues to another group, without downtime",
    operands: [{ name: "GROUP", help: "the target group or region" }, oneLog],
    flags: [noPin, waitForErasure, ...logFlags],
    client: true,
    examples: ["log move asia jobs", "log move asia --prefix asia/ --dry-run", "log move main --source asia"],
    notes,
    run: async (call) => (await import("../cluster/log_moves.ts")).moveLogs(call),
  },
  {
    words: ["log", "cancel"],
    summary: "cancel log moves to a group, even if it is unreachable",
    operands: [{ name: "GROUP", help: "the target group of the moves" }, oneLog],
    flags: logFlags,
    client: true,
    examples: ["log cancel asia", "log cancel asia jobs"],
    notes: ["Logs move in batches. Those that have finished copying stay in the target group."],
    run: async (call) => (await import("../cluster/log_moves.ts")).cancelLogMoves(call),
  },
  {
    words: ["keys", "split"],
    summary: "split a key range and move the upper part to another group",
    operands: [{ name: "KEY", help: "the first key of the upper part" }, {
      name: "GROUP",
      help: "the target group",
    }],
    flags: [dryRun],
    client: true,
    examples: ["keys split user/n asia --dry-run", "keys split user/n asia"],
    notes,
    run: async (call) => (await import("../cluster/key_ranges.ts")).splitKeys(call),
  },
  {
    words: ["keys", "merge"],
    summary: "merge a key range into the preceding range, moving it to that range's group",
    operands: [{ name: "KEY", help: "start of the range, as shown by keys ls" }],
    flags: [dryRun],
    client: true,
    examples: ["keys merge user/n --dry-run", "keys merge user/n"],
    notes,
    run: async (call) => (await import("../cluster/key_ranges.ts")).mergeKeys(call),
  },
  {
    words: ["groups", "set"],
    summary: "change a group's acceptors, learners, quorums or shape",
    operands: [{ name: "GROUP", help: "name of the group" }],
    flags: [
      { name: "acceptors", value: "NODE,…", help: "the voting nodes, preferred coordinator first" },
      {
        name: "learners",
        value: "NODE,…",
        help: "the nodes that hold a replica and serve reads; acceptors always do",
      },
      {
        name: "q1",
        value: "N",
        help: "election quorum: acceptors that a new coordinator needs (default: a majority)",
      },
      {
        name: "q2",
        value: "N",
        help: "write quorum: acceptors that must acknowledge a write (default: a majority)",
      },
      { name: "shape", value: "star|ring", help: "how entries are sent to the acceptors" },
      dryRun,
    ],
    client: true,
    examples: [
      "groups set eu --acceptors fra-1,fra-3,fra-4 --dry-run",
      "groups set eu --acceptors fra-1,fra-3,fra-4",
      "groups set eu --learners fra-1,fra-2,fra-3,iad-1",
    ],
    notes,
    run: async (call) => (await import("../cluster/cluster.ts")).setGroup(call),
  },
];
