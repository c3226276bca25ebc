/* What the nodes store, and the words in which the rules speak of it. Start with cluster.pml. */

/* Nodes 0, 1 and 2 are the first acceptors, and node 3 is a learner. A set of nodes or entries is a bit mask. */
#define FOUNDERS 7
#define LEARNER 3
#define EVERYONE 15
#define only(x) (1 << (x))
#define has(set, x) (((set) >> (x)) & 1)
#define size(set) (has(set, 0) + has(set, 1) + has(set, 2) + has(set, 3))
#define isQuorum(set, of) (2 * size((set) & (of)) > size(of))
#define those(test) ((test(0)) | (test(1)) << 1 | (test(2)) << 2 | (test(3)) << 3)
#define first(set) (has(set, 0) -> 0 : (has(set, 1) -> 1 : (has(set, 2) -> 2 : 3)))
#define larger(x, y) ((x) > (y) -> (x) : (y))

/*
 * All entries that were ever decided form a forest, numbered in the order of time. A log is a path from a root, so its last
 * entry identifies it. Each entry sums up its log. Entry 0 is the empty log.
 */
#define ENTRIES 15
typedef Entry {
  unsigned path : 15;     /* this entry and all before it */
  unsigned parent : 4;
  unsigned root : 4;      /* which cluster this really is; no rule may read that directly */
  unsigned id : 4;        /* the cluster id in the log; 0 for none */
  unsigned start : 4;     /* the entry that began the last ballot */
  unsigned command : 4;   /* the last command */
  unsigned config : 3;    /* the last configuration, if this is the configuration group */
  unsigned epoch : 3;
  unsigned epochs : 8;    /* the numbers of all epochs in the log */
  unsigned began : 4;     /* the entry that began the epoch */
  unsigned acceptors : 4;
  unsigned lives : 4;     /* the nodes that the epoch names on their second directory */
  unsigned isForced : 1
}
Entry entry[ENTRIES];
byte newest;

/* The group in the cluster's configuration (GroupSpec in core/topology.ts). Number 0 is that of the files. */
typedef Config {
  unsigned members : 4;
  unsigned acceptors : 4;
  unsigned epoch : 3;
  unsigned forcedEpoch : 3;
  unsigned abandonedEpoch : 3
}
Config config[6];
byte newestConfig;

typedef Directory {
  unsigned last : 4;      /* the log */
  unsigned id : 4;        /* the cluster id in the superblock */
  unsigned mayVote : 1;
  unsigned isSecond : 1;  /* it has replaced the node's first directory */
  unsigned gained : 3;    /* the rejoin count with which it gained its vote */
  byte rejoins[4]         /* how often each node has rejoined, as far as this one knows */
}
Directory disk[4];
Directory detached[4];
byte wiped;               /* the nodes that have lost a directory */
byte settingId;           /* `cluster.id` in the settings of all nodes */

#define logOf(x) entry[disk[x].last]
#define holds(x, e) ((e) == 0 || has(logOf(x).path, e))
#define differ(x, y) (!holds(x, disk[y].last) && !holds(y, disk[x].last))
/* A diverged configuration group never learns of a change. A data group does, from the configuration group. */
#define configIndex(x) (isDataGroup -> newestConfig : logOf(x).config)
#define configOf(x) config[configIndex(x)]
#define wantsEpoch(x) (configOf(x).epoch > logOf(x).epoch)
/* An acceptor of the previous epoch has left the cluster. */
#define hasRemovedVoter(x) ((entry[entry[logOf(x).began].parent].acceptors & ~configOf(x).members) != 0)
/* This directory knows that its node has voted on a later one. */
#define isSuperseded(x) (disk[x].rejoins[x] > disk[x].gained)
#define votes(x) (disk[x].mayVote && has(logOf(x).acceptors, x))

/* Links pass nothing to a removed node, or to one of another cluster (ClusterGate). */
#define claim(x) (disk[x].id -> disk[x].id : settingId)
#define isOtherCluster(x, y) (claim(x) && claim(y) && claim(x) != claim(y))
#define linked(x, y) (has(configOf(x).members, y) && has(configOf(y).members, x) && !(rule(ID_GATE) && isOtherCluster(x, y)))
#define isLinked(x) (x == n || linked(n, x))

/* The step in progress: node `n` exchanges messages with the nodes in `with`, which includes it. */
byte n, with;
hidden byte i, j;

/* Node n decides a new entry, which the caller then fills in. */
#define added entry[newest]
inline append() {
  newest++;
  assert(newest < ENTRIES);
  added.path = logOf(n).path | only(newest);
  added.parent = disk[n].last;
  added.root = logOf(n).root;
  added.id = logOf(n).id;
  added.start = logOf(n).start;
  added.command = logOf(n).command;
  added.config = logOf(n).config;
  added.epoch = logOf(n).epoch;
  added.epochs = logOf(n).epochs;
  added.began = logOf(n).began;
  added.acceptors = logOf(n).acceptors;
  added.lives = logOf(n).lives;
  added.isForced = logOf(n).isForced
}

/* Likewise for a configuration. */
#define changed config[newestConfig]
inline copyConfig() {
  i = configIndex(n);
  newestConfig++;
  changed.members = config[i].members;
  changed.acceptors = config[i].acceptors;
  changed.epoch = config[i].epoch;
  changed.forcedEpoch = config[i].forcedEpoch;
  changed.abandonedEpoch = config[i].abandonedEpoch
}

inline moveDirectory(source, target) {
  target.last = source.last; source.last = 0;
  target.id = source.id; source.id = 0;
  target.mayVote = source.mayVote; source.mayVote = 0;
  target.isSecond = source.isSecond; source.isSecond = 0;
  target.gained = source.gained; source.gained = 0;
  for (j : 0 .. 3) { target.rejoins[j] = source.rejoins[j]; source.rejoins[j] = 0 }
  skip
}

#define when(condition, action) if :: (condition) -> action :: else fi
