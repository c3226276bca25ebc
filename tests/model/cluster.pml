/*
 * One group of three acceptors and a learner, whose disks are lost and return, and whose operator forces, finishes and abandons
 * recoveries. docs/design/testing.md says what this proves, and README.md what it leaves out.
 *
 * In each step, one node acts together with any set of others. The rest are down, slow or cut off, so crashes and partitions need
 * no state and have no bound. Read on in state.pml, properties.pml, voting.pml and history.pml.
 */

/* The rules, and where the code has them. A search can leave one out, to show the run that it prevents. */
#define EMPTY_EVERYWHERE 1   /* core/group/rejoining.ts #isEmptyEverywhere */
#define REMOTE_WITNESS 2     /* core/founding.ts remoteWitnesses */
#define DIALLED 3            /* edge/node/membership/founding.ts checkMayFound */
#define DISK_REGISTRY 4      /* edge/node/membership/disk_registry.ts #register */
#define ID_NEVER_FOUNDS 5    /* core/group/rejoining.ts context.founded */
#define ID_GATE 6            /* edge/network/link/cluster_gate.ts refuses */
#define ID_ROLLBACK 7        /* edge/node/membership/cluster_identity.ts #mayRollBack */
#define BEGAN_LATER 8        /* core/group/history.ts #beganLater */
#define REJOIN 9             /* core/group/rejoining.ts #weighWitnesses */
#define NAMED_DIRECTORY 10   /* core/group/rejoining.ts #remembersEpoch */
#define COUNT_REJOINS 11     /* core/group/rejoins.ts isSuperseded */
#define QUORUM 12            /* core/group/history.ts #differs */
#define OUTDATED 13          /* core/group/history.ts isOutdated */
#define FORCED_PREVAILS 14   /* core/group/history.ts forced.prevails */
#define OLD_QUORUM 15        /* core/group/history.ts rejoins.isSuperseded */
#define REPLACED 16          /* core/group/history.ts isReplaced */
#define REMOVED 17           /* core/group/history.ts isMember */
#define COORDINATOR 18       /* core/group/history.ts #coordinator */
#define FIRST_EPOCH_OVER 19  /* core/group/history.ts #isFirstEpochOver */
#define LATER_FORCE 20       /* core/group/forced.ts prevails */
#define SECOND_SURVIVOR 21   /* core/group/forced.ts #hasPassed */
#define WRITES_CONTEST 22    /* core/group/forced.ts #hasWrittenSince */
#define FINISHED_IS_FINAL 23 /* core/group/forced.ts #isFinished */
#define ABANDONED_IS_VOID 24 /* core/group/forced.ts #isAbandoned */
#define ABANDONED_YIELDS 25  /* core/group/history.ts yieldTo */
#define rule(name) (without != name)

/* The parameters of a search, which scenarios.ts explains. They come from the environment, so one compilation serves all. */
byte without, level, moveTo, wipeable, survivors;
bit hasSetting, isDataGroup, isRunning, isLearnerRemote, isLearnerUnlisted, hasOldFounders, wipesAtOnce, wipesFirst, recordsNoEpoch;
/* How many of each event may still happen. */
byte writes, elections, wipes, returns, powerCuts, forces, finishes, abandons, moves;
#define parameter(name) c_code { now.name = getenv(#name) ? atoi(getenv(#name)) : 0; }

#include "state.pml"
#include "properties.pml"
#include "voting.pml"
#include "history.pml"

/* ---- Clients and elections ---- */

inline write() {
  writes--;
  append();
  added.command = newest;
  printf("%d with set %d acknowledges a write: entry %d\n", n, with, newest);
  distribute()
}

/* Stands for enough elections that probes no longer show the log's beginning. */
inline elect() {
  elections--;
  append();
  added.start = newest;
  printf("%d with set %d begins a ballot: entry %d\n", n, with, newest);
  distribute()
}

/* ---- Faults ---- */

#define mayWipe (hasLog(n) && !(wipesFirst && wasForced) && \
  (with & ~(wipeable & ~wiped)) == 0 && with == (wipesAtOnce -> wipeable : only(n)))
inline wipe() {
  wipes--;
  printf("set %d starts on empty directories\n", with);
  lostSurvivors = lostSurvivors | with & those(isSurvivor);
  wiped = wiped | with;
  for (i : 0 .. 3) {
    if
    :: has(with, i) ->
      moveDirectory(disk[i], detached[i]);
      /* Forgetting a directory that cannot return saves states. */
      if :: returns == 0 -> moveDirectory(disk[i], detached[i]) :: else fi;
      disk[i].isSecond = true
    :: else
    fi
  }
  skip
}

inline returnDirectory() {
  returns--;
  printf("%d starts on its old directory\n", n);
  lostSurvivors = lostSurvivors | with & those(isSurvivor);
  moveDirectory(detached[n], disk[n])
}

/* Under `async`, these nodes lose their last write without noticing. */
inline cutPower() {
  powerCuts--;
  printf("set %d loses entry %d\n", with, disk[n].last);
  for (i : 0 .. 3) { when(has(with, i), disk[i].last = logOf(i).parent) }
  mayFork = true
}

/* ---- The operator: edge/cluster/recovery ---- */

inline storeConfig() {
  if
  :: !isDataGroup -> append(); added.config = newestConfig; added.command = newest; distribute()
  :: else
  fi
}

inline moveVotes() {
  moves--;
  printf("%d with set %d gives the votes to set %d\n", n, with, moveTo);
  copyConfig();
  changed.acceptors = moveTo;
  changed.epoch++;
  storeConfig()
}

#define nextEpoch (larger(larger(logOf(n).epoch, configOf(n).epoch), configOf(n).abandonedEpoch) + 1)

/* Epochs.force. The operator may be wrong about the loss, and the survivor may lag. */
#define mayForce (with == only(n) && has(survivors, n) && hasLog(n) && !hasQuorum && has(configOf(n).members, n))
inline force() {
  forces--;
  mayFork = true;
  wasForced = true;
  i = nextEpoch;
  appendEpoch(i, only(n), true);
  printf("%d forces epoch %d: entry %d\n", n, added.epoch, newest);
  distribute()
}

/* withAcceptorsRestored and removeLost. The nodes that do not respond are removed. Two survivors in contact settle first. */
#define mayFinish ((with & those(isSurvivor)) == only(n) && logOf(n).epoch > configOf(n).epoch && has(configOf(n).members, n))
inline finish() {
  finishes--;
  printf("%d finishes its recovery, and keeps set %d\n", n, with);
  copyConfig();
  changed.members = with;
  removed = removed | EVERYONE & ~with;
  when(entry[entry[logOf(n).began].parent].acceptors & ~with, finished = finished | only(logOf(n).began));
  changed.acceptors = (changed.acceptors & with -> changed.acceptors & with : only(n));
  when(!recordsNoEpoch, changed.forcedEpoch = logOf(n).epoch);
  changed.epoch = logOf(n).epoch + 1;
  with = only(n);
  storeConfig();
  chosen = disk[n].last;
  choices++
}

inline abandon() {
  abandons--;
  printf("%d with set %d abandons the recovery\n", n, with);
  copyConfig();
  changed.abandonedEpoch = nextEpoch;
  storeConfig();
  chosen = disk[n].last;
  choices++
}

/* ---- Runs ---- */

/* All nodes are up and connected, and take turns. */
hidden byte turn;
inline heal() {
  printf("the network heals\n");
  for (turn : 0 .. 15) {
    n = turn % 4;
    with = those(isLinked);
    if :: wiped -> exchangeCounts() :: else fi;
    if :: those(isDivergent) -> compare() :: else fi;
    if :: those(isAhead) -> catchUp() :: else fi;
    if :: mayRejoin -> rejoin() :: else fi;
    if :: mayChangeEpoch -> changeEpoch() :: else fi
  }
  checkConverged()
}

#define maybeWith(x) if :: x != n && linked(n, x) -> with = with | only(x) :: true fi

init {
  atomic {
    parameter(without); parameter(level); parameter(moveTo); parameter(wipeable); parameter(hasSetting);
    parameter(isDataGroup); parameter(isRunning); parameter(isLearnerRemote); parameter(isLearnerUnlisted);
    parameter(hasOldFounders); parameter(writes); parameter(elections); parameter(wipes); parameter(returns);
    parameter(powerCuts); parameter(forces); parameter(finishes); parameter(abandons); parameter(moves);
    parameter(survivors); parameter(wipesAtOnce); parameter(wipesFirst); parameter(recordsNoEpoch);
    d_step {
      entry[0].acceptors = FOUNDERS;
      config[0].acceptors = FOUNDERS;
      config[0].members = EVERYONE;
      if
      :: isRunning ->
        with = EVERYONE;
        found();
        disk[LEARNER].last = newest;
        if :: lacksId -> drawId() :: else fi
      :: else
      fi;
      with = 0
    }
  }
  do
  :: atomic {
      if :: n = 0 :: n = 1 :: n = 2 :: n = 3 fi;
      with = only(n);
      maybeWith(0); maybeWith(1); maybeWith(2); maybeWith(3);
      d_step { if :: wiped && with != only(n) -> checkApart(); exchangeCounts() :: else fi; skip }
      if
      :: d_step { mayFound -> found() }
      :: d_step { lacksId && mayDecide -> drawId() }
      :: d_step { writes && mayDecide -> write() }
      :: d_step { elections && mayDecide -> elect() }
      :: d_step { mayChangeEpoch -> changeEpoch() }
      :: d_step { size(with) == 2 && those(isAhead) -> catchUp() }
      :: d_step { mayRejoin -> rejoin() }
      :: d_step { mayFork && those(isDivergent) -> compare() }

      :: d_step { wipes && mayWipe -> wipe() }
      :: d_step { returns && with == only(n) && disk[n].isSecond -> returnDirectory() }
      :: d_step { powerCuts && hasLog(n) && logOf(n).command == disk[n].last && those(isCaughtUp) == with -> cutPower() }

      :: d_step { moves && mayDecide && logOf(n).epoch <= configOf(n).epoch -> moveVotes() }
      :: d_step { forces && mayForce -> force() }
      :: d_step { finishes && mayFinish -> finish() }
      :: d_step { abandons && level >= 5 && wasForced && !logOf(n).isForced && mayDecide -> abandon() }
      :: true /* only heartbeats */
      fi;
      d_step { n = 0; with = 0 }
    }
  :: atomic { mayFork -> d_step { heal() }; skip; break }
  od
}
