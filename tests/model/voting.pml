/* Who may begin a group, and who may vote. */

/* ---- Old directories: core/group/rejoins.ts ---- */

#define isOutdated(x) (x != n && disk[n].rejoins[x] > disk[x].gained)

/* Heartbeats precede every other message. A directory that learns of a later one loses its vote. */
inline exchangeCounts() {
  for (i : 0 .. 3) {
    for (j : 0 .. 3) { when(has(with, i), disk[n].rejoins[j] = larger(disk[n].rejoins[j], disk[i].rejoins[j])) }
  }
  for (i : 0 .. 3) {
    for (j : 0 .. 3) { when(has(with, i), disk[i].rejoins[j] = disk[n].rejoins[j]) }
    when(isSuperseded(i), disk[i].mayVote = false)
  }
  skip
}

inline regainVote(x) {
  if
  :: rule(COUNT_REJOINS) && (isSuperseded(x) || disk[x].isSecond && disk[x].gained == 0) ->
    disk[x].rejoins[x]++;
    disk[x].gained = disk[x].rejoins[x]
  :: else
  fi;
  disk[x].mayVote = true
}

/* ---- Learning ---- */

/* Node x takes the log that ends with entry e. A new epoch gives a vote to the directory that it names (Rejoining.enter). */
inline adopt(x, e) {
  if
  :: entry[e].began != logOf(x).began && entry[e].began != 0 && has(entry[e].acceptors, x) ->
    if
    :: has(entry[e].lives, x) == disk[x].isSecond || !rule(NAMED_DIRECTORY) -> regainVote(x)
    :: else -> disk[x].mayVote = false
    fi
  :: else
  fi;
  disk[x].last = e;
  /* The id comes from the node's own replica, and never changes (ClusterIdentity.#store). */
  when(disk[x].id == 0, disk[x].id = logOf(x).id);
  check(keepsClustersApart, disk[x].id == 0 || logOf(x).root == entry[disk[x].id].root)
}

#define isAhead(x) (has(with, x) && disk[x].last != disk[n].last && holds(x, disk[n].last))
hidden byte fetched;
inline catchUp() {
  fetched = those(isAhead);
  fetched = disk[first(fetched)].last;
  printf("%d catches up to entry %d\n", n, fetched);
  adopt(n, fetched)
}

/* ---- Deciding: Paxos in one step. Phase 1 is `catchUp`, which brings a quorum to the same log. ---- */

#define isCaughtUp(x) (has(with, x) && disk[x].last == disk[n].last)
#define votesAlong(x) (isCaughtUp(x) && votes(x))
#define hasQuorum (disk[n].last != 0 && isQuorum(those(votesAlong), logOf(n).acceptors))
#define mayDecide (votes(n) && those(isCaughtUp) == with && hasQuorum)

#define isOldDirectory(x) (has(wiped, x) && !disk[x].isSecond)
inline distribute() {
  /* Old directories that are a quorum cannot know better. */
  when(isQuorum(with & those(isOldDirectory), logOf(n).acceptors), mayFork = true);
  check(neverForks, mayFork || added.parent == newest - 1);
  for (i : 0 .. 3) { when(has(with, i) && disk[i].last == added.parent, adopt(i, newest)) }
  skip
}

#define isOnSecond(x) disk[x].isSecond
inline appendEpoch(number, voters, forced) {
  append();
  added.epoch = number;
  added.epochs = added.epochs | only(added.epoch);
  added.began = newest;
  added.start = newest;
  added.acceptors = voters;
  added.lives = those(isOnSecond) & voters;
  added.isForced = forced
}

/* Coordinator.#changeEpoch */
#define mayChangeEpoch (wantsEpoch(n) && votes(n) && hasQuorum && (configOf(n).acceptors & ~those(isCaughtUp)) == 0)
inline changeEpoch() {
  i = configIndex(n);
  appendEpoch(config[i].epoch, config[i].acceptors, false);
  printf("%d with set %d begins epoch %d: entry %d\n", n, with, added.epoch, newest);
  distribute();
  exchangeCounts()
}

/* ---- Rejoining: core/group/rejoining.ts ---- */

/* Every other acceptor has responded, they have a coordinator, and this node has its log. */
#define mayRejoin (!disk[n].mayVote && has(logOf(n).acceptors, n) && disk[n].last != 0 && \
  (!rule(REJOIN) || (logOf(n).acceptors & ~with) == 0 && hasQuorum))
inline rejoin() {
  printf("%d rejoins\n", n);
  regainVote(n);
  exchangeCounts()
}

/* ---- Founding: Rejoining.#isFresh, core/founding.ts, edge/node/{founding,disk_registry}.ts ---- */

#define hasLog(x) (disk[x].last != 0)
#define hearsLearner (has(with, LEARNER) && hasLog(LEARNER))
#define mayFound (n == 0 && (with & FOUNDERS) == FOUNDERS && (those(hasLog) & FOUNDERS) == 0 && \
  !(rule(EMPTY_EVERYWHERE) && hearsLearner && !isLearnerUnlisted && !hasOldFounders) && \
  !(rule(DIALLED) && hearsLearner && isLearnerUnlisted) && \
  !(rule(REMOTE_WITNESS) && isLearnerRemote && !has(with, LEARNER)) && \
  !(rule(DISK_REGISTRY) && isDataGroup && wiped != 0 && !hasOldFounders) && \
  !(rule(ID_NEVER_FOUNDS) && (settingId || has(with, LEARNER) && !isLearnerUnlisted && claim(LEARNER))))
inline found() {
  if
  :: newest != 0 ->
    check(foundsOnce, hasOldFounders || !(settingId || isDataGroup || hearsLearner || isLearnerRemote && hasLog(LEARNER)));
    mayFork = true
  :: else
  fi;
  append();
  added.root = newest;
  added.start = newest;
  printf("the acceptors found the group: entry %d\n", newest);
  for (i : 0 .. 2) { disk[i].last = newest; disk[i].mayVote = true; disk[i].gained = disk[i].rejoins[i] }
  skip
}

/* ClusterIdentity.#proposal. A random id is the number of its entry. */
#define lacksId (level >= 5 && !isDataGroup && logOf(n).id == 0)
inline drawId() {
  append();
  added.id = (claim(n) -> claim(n) : newest);
  added.command = newest;
  printf("%d with set %d stores id %d: entry %d\n", n, with, added.id, newest);
  /* The operator copies the id of the only cluster. */
  when(hasSetting && !mayFork, settingId = added.id);
  distribute()
}
