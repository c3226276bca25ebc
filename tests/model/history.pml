/* Whose history wins when node n meets nodes whose logs differ from its own. */

hidden byte divergent, deciders, winners, winner, serving, side, contested;

/* The nodes whose history has a working quorum, if the network permits. */
#define supports(x) (votes(x) && logOf(x).began == logOf(i).began && hasLog(x) && !differ(i, x) && linked(i, x))
inline findServing() {
  serving = 0;
  for (i : 0 .. 3) {
    side = those(supports);
    when(hasLog(i) && isQuorum(side, logOf(i).acceptors), serving = serving | only(i))
  }
  skip
}

/* ---- Forced epochs: core/group/forced.ts ---- */

#define isSurvivor(x) (logOf(x).isForced && votes(x))
#define isFinished(x) (configOf(x).forcedEpoch == logOf(x).epoch && hasRemovedVoter(x))
/* The last command is later than the force, or in a ballot that the survivor never knew. */
#define hasWrittenSince(x) (logOf(n).command > logOf(x).began || !holds(x, entry[logOf(n).command].start))
#define hasPassed(x) (logOf(x).epoch == configOf(n).forcedEpoch && logOf(n).epoch > logOf(x).epoch && \
  has(logOf(n).epochs, logOf(x).epoch))

#define contests(x) (has(divergent, x) && isSurvivor(x) && !logOf(n).isForced && !hasPassed(x) && \
  (rule(ABANDONED_IS_VOID) && logOf(x).epoch <= configOf(n).abandonedEpoch || \
   rule(WRITES_CONTEST) && hasWrittenSince(x) && !(rule(FINISHED_IS_FINAL) && isFinished(x))))

#define outranks(x) (logOf(x).epoch > logOf(n).epoch || logOf(x).epoch == logOf(n).epoch && only(x) < logOf(n).acceptors)
#define prevails(x) (has(divergent & ~contested, x) && isSurvivor(x) && !isOutdated(x) && \
  !(rule(SECOND_SURVIVOR) && (logOf(x).epoch < configOf(n).forcedEpoch || hasPassed(x))) && \
  (!logOf(n).isForced || rule(LATER_FORCE) && outranks(x)))

#define overrules(x) (has(divergent & serving, x) && logOf(n).isForced && !logOf(x).isForced && \
  logOf(n).epoch <= configOf(x).abandonedEpoch)

/* ---- History.#deciders: the acceptors whose log takes precedence. The first case that applies counts. ---- */

#define isDivergent(x) (has(with, x) && differ(n, x))
#define otherwise(condition, set) when(deciders == 0 && (condition), deciders = set)
hidden byte current, candidates;
inline findDeciders() {
  deciders = 0;
  current = EVERYONE & ~those(isOutdated);

  /* The operator has abandoned the recovery that this log continues. */
  candidates = those(overrules);
  otherwise(rule(ABANDONED_YIELDS) && candidates, only(first(candidates)));

  /* A survivor announces a forced epoch. */
  candidates = those(prevails);
  otherwise(rule(FORCED_PREVAILS) && candidates, only(first(candidates)));

  /* The ordinary case: the configuration knows no later epoch than this log. */
  otherwise(!wantsEpoch(n), logOf(n).acceptors);

  /* The old directories of a quorum have returned after a recovery. */
  candidates = divergent & current;
  otherwise(rule(OLD_QUORUM) && isSuperseded(n) && !isQuorum(current & ~only(n), logOf(n).acceptors) && candidates,
    only(first(candidates)));

  if
  :: rule(REPLACED) && logOf(n).epoch < configOf(n).forcedEpoch ||
     rule(REMOVED) && !isQuorum(configOf(n).members, logOf(n).acceptors) ->
    /* This log's acceptors have been replaced. The wanted ones may not have the new log yet, but its coordinator has. */
    candidates = divergent & serving & those(votes);
    otherwise(rule(COORDINATOR) && candidates, only(first(candidates)));
    otherwise(true, configOf(n).acceptors)
  :: else ->
    /* A node votes that is no founder, so the founders have begun the group a second time. */
    otherwise(rule(FIRST_EPOCH_OVER) && logOf(n).epoch == 0 && (with & those(votes) & ~FOUNDERS), configOf(n).acceptors);
    otherwise(true, logOf(n).acceptors)
  fi
}

/* ---- ClusterIdentity.#mayRollBack ---- */

/* History.#beganLater. Probes show the beginning of a log only during its first ballots. */
#define beganLater(x) (has(divergent, x) && logOf(x).root > disk[n].last && logOf(x).start == logOf(x).root)
#define showsId(x) (has(divergent, x) && claim(x))
#define showsOwnId(x) (has(divergent, x) && claim(x) == disk[n].id)
#define mayRollBack (rule(ID_ROLLBACK) && (disk[n].id || those(showsId)) -> disk[n].id && those(showsOwnId) : \
  !(rule(BEGAN_LATER) && !isDataGroup && those(beganLater)))

/* ---- History.#differs and History.giveUp ---- */

inline compare() {
  divergent = those(isDivergent);
  findServing();
  contested = those(contests);
  findDeciders();
  winners = deciders & divergent & ~contested & (rule(OUTDATED) -> current : EVERYONE);
  if
  :: (rule(QUORUM) -> isQuorum(winners, deciders) : winners) && mayRollBack ->
    winner = first(winners);
    printf("%d with set %d rolls back from entry %d to entry %d of %d\n", n, with, disk[n].last, disk[winner].last, winner);
    checkRollback();
    disk[n].mayVote = false;
    adopt(n, disk[winner].last)
  :: else
  fi
}
