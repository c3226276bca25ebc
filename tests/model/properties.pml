/* What must hold. A failed search prints one of these names. Unlike the rules, properties may read the whole state. */

/* Every entry extends the one before, unless `mayFork`. */
hidden byte neverForks;
/* No group begins again if a setting, the disk registry or a reachable copy shows that it has existed. */
hidden byte foundsOnce;
/* A directory with an id never holds another cluster's log, or exchanges a message with a directory that has that one's id. */
hidden byte keepsClustersApart;
/* No node rolls back to a cluster that was founded later. Without any id, that holds only during its first ballots. */
hidden byte keepsLastCopy;
/* An unfinished recovery undoes no command that a quorum has acknowledged since, and still holds. */
hidden byte keepsMajority;
/* No node leaves a history that the operator has chosen, by finishing or abandoning a recovery, except for a later recovery. */
hidden byte keepsChoice;
/* Without a recovery, no node leaves a log that a quorum of voters holds. */
hidden byte keepsQuorum;
/* Once the network heals, every member follows a history that serves, or waits for the operator for a stated reason. */
hidden byte converges;

#define check(property, condition) property = ((condition) != 0); assert(property)

/* An epoch was forced, the group began again, disks lost decided entries, or a quorum of old directories decided. */
bit mayFork;
bit wasForced;
/* The last entry of the history that the operator has chosen, and how often the operator has chosen. */
byte chosen, choices;
byte removed, lostSurvivors;
/* The entries of the forced epochs whose own recovery has removed an acceptor that they replaced. */
short finished;

#define isStranger(x) (has(with, x) && disk[x].id && logOf(x).root != logOf(n).root)
inline checkApart() {
  check(keepsClustersApart, !disk[n].id || !those(isStranger))
}

#define holdsCommand(x) (votes(x) && holds(x, logOf(n).command))
#define wasFinished(x) has(finished, logOf(x).began)
#define holdsLog(x) (votes(x) && holds(x, disk[n].last))

/* Node n is about to take the log of `winner`. */
inline checkRollback() {
  check(keepsLastCopy, logOf(winner).root <= logOf(n).root || isDataGroup ||
    !disk[n].id && !disk[winner].id && (logOf(winner).start != logOf(winner).root || disk[n].last > logOf(winner).root));
  side = those(holdsCommand);
  check(keepsMajority, !(logOf(winner).isForced && !logOf(n).isForced && !wasFinished(winner) &&
    logOf(n).command > logOf(winner).began && isQuorum(side, logOf(n).acceptors)));
  check(keepsChoice, choices != 1 || lostSurvivors || has(removed, n) || !holds(n, chosen) || holds(winner, chosen) ||
    logOf(winner).isForced && (logOf(n).isForced || logOf(winner).epoch > larger(entry[chosen].epoch, configOf(n).abandonedEpoch)));
  side = those(holdsLog);
  check(keepsQuorum, wasForced || wiped || !isQuorum(side, logOf(n).acceptors))
}

/* Two nodes keep different histories. These are the cases in which that is left to the operator. */

/* They belong to different clusters. */
#define areStrangers(x, y) (!isDataGroup && (logOf(x).root != logOf(y).root || disk[x].id != disk[y].id))
/* A recovery is neither finished nor abandoned by a working quorum, and the other side has commands that it lacks. */
#define isUndecided(x, y) (logOf(x).isForced && !logOf(y).isForced && \
  (logOf(x).epoch <= configOf(y).abandonedEpoch -> !has(serving, y) : !holds(x, logOf(y).command) && !hasRemovedVoter(x)))
/* Node y's configuration group has missed the forced epoch, so nothing tells it of the new acceptors. */
#define missedRecovery(x, y) (configOf(x).forcedEpoch && configIndex(x) != configIndex(y) && !logOf(x).isForced)
/* The node follows the survivor of another recovery, which has since been removed, or has lost that directory. */
#define isOrphan(y) (logOf(y).isForced && (logOf(y).acceptors & (removed | lostSurvivors)))
#define needsOperator(x, y) (areStrangers(x, y) || isOrphan(y) || isUndecided(x, y) || missedRecovery(x, y))

/* If no node was removed, old directories follow the chosen history even without a quorum, or the next recovery could revive theirs. */
#define mustLead(x, y) (has(serving, x) || choices == 1 && !removed && holds(x, chosen) && isSuperseded(y))

inline checkConverged() {
  findServing();
  for (i : 0 .. 3) {
    for (j : 0 .. 3) {
      if
      :: mustLead(i, j) && votes(i) && !has(removed, i) && !has(removed, j) && differ(i, j) ->
        printf("%d votes at entry %d, and %d stays at entry %d\n", i, disk[i].last, j, disk[j].last);
        check(converges, needsOperator(i, j) || needsOperator(j, i))
      :: else
      fi
    }
  }
  skip
}
