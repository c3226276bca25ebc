/** The bounds of the searches. Within them, every order of events is tried, with any crashes and partitions. */

export interface Scenario {
  /** The command level. Level 4 has no cluster id, and cannot abandon a recovery. */
  readonly level?: 4 | 5;
  /** All nodes get `cluster.id` as soon as the first cluster has drawn it. */
  readonly hasSetting?: boolean;
  /** Another group, which stays intact, holds the configuration. Otherwise this one does. */
  readonly isDataGroup?: boolean;
  /** The run begins after the first start, and not with empty directories. */
  readonly isRunning?: boolean;
  readonly isLearnerRemote?: boolean;
  /** The learner was invited, and the acceptors' files do not list it. */
  readonly isLearnerUnlisted?: boolean;
  /** As in 0.2.0, empty acceptors begin a group again without asking. */
  readonly hasOldFounders?: boolean;
  /** As in 0.2.0, a recovery does not record `forcedEpoch`. */
  readonly recordsNoEpoch?: boolean;

  // At most this many of each event.
  readonly writes?: number;
  readonly elections?: number;
  /** A node starts on an empty directory, once at most. */
  readonly wipes?: number;
  /** A node gets its old directory back. */
  readonly returns?: number;
  /** Any set of nodes loses its last write. */
  readonly powerCuts?: number;
  readonly forces?: number;
  readonly finishes?: number;
  readonly abandons?: number;
  /** The operator gives the votes to `moveTo`. */
  readonly moves?: number;

  readonly moveTo?: readonly number[];
  readonly wipeable?: readonly number[];
  /** One wipe strikes all of `wipeable`. */
  readonly wipesAtOnce?: boolean;
  /** No wipe follows a force. */
  readonly wipesFirst?: boolean;
  /** The nodes that may be forced. By default one acceptor, which stands for all three, and the learner. */
  readonly survivors?: readonly number[];
}

export const everyone: readonly number[] = [0, 1, 2, 3];
export const defaults: Scenario = { level: 5, isRunning: true, wipeable: everyone, survivors: [2, 3] };

/** Each scenario runs in all of these. Ids play no part in a data group. */
export const configurations: Readonly<Record<string, Scenario>> = {
  "level 5 with cluster.id": { hasSetting: true },
  "level 5": {},
  "level 4": { level: 4 },
  "a data group": { isDataGroup: true },
};

const recovery = { forces: 1, finishes: 1 };
const allWiped = { isRunning: false, wipes: 1, wipeable: [0, 1, 2], wipesAtOnce: true };

export const founding: Scenario = { isRunning: false, wipes: 3, wipeable: [0, 1, 2], elections: 1 };
const remoteLearner = { ...allWiped, isLearnerRemote: true };
const invitedLearner = { ...allWiped, isLearnerUnlisted: true };
export const lastCopy: Scenario = { ...allWiped, returns: 1, forces: 1, survivors: [3] };
export const rejoining: Scenario = { writes: 2, wipes: 1, returns: 1, moves: 1, moveTo: [1, 2, 3] };
const powerCut = { writes: 2, powerCuts: 1 };
export const abandoned: Scenario = { ...recovery, writes: 1, abandons: 1 };
export const twoSurvivors: Scenario = { ...recovery, forces: 2 };
const movedVotes = { ...recovery, writes: 1, moves: 1, moveTo: [2], survivors: [2] };
export const movedToLearner: Scenario = { ...movedVotes, moveTo: [1, 2, 3], survivors: [0, 3] };
export const oldQuorum: Scenario = {
  ...recovery,
  survivors: [2],
  writes: 1,
  wipes: 1,
  wipeable: [0, 1],
  wipesAtOnce: true,
  wipesFirst: true,
  returns: 2,
};

export const scenarios: Readonly<Record<string, Scenario>> = {
  "the acceptors lose their disks, at any time from the first start on": founding,
  "they lose them while the learner is in another region": remoteLearner,
  "they lose them, and their files do not list the learner": invitedLearner,
  "they lose them, the learner is forced, and one directory returns": lastCopy,
  "a directory is lost and returns, while the acceptors change": rejoining,
  "a power failure takes a write": powerCut,
  "a recovery is interrupted, finished or abandoned": abandoned,
  "two survivors are forced": twoSurvivors,
  "the acceptors change before or after a recovery": movedVotes,
  "the old directories of a quorum return around a recovery": oldQuorum,
};

const inData = (scenario: Scenario): Scenario => ({ ...scenario, isDataGroup: true });

/** For each rule, the property that fails without it, and where. */
export const counterexamples: Readonly<Record<string, readonly [property: string, scenario: Scenario]>> = {
  EMPTY_EVERYWHERE: ["foundsOnce", { ...founding, level: 4 }],
  REMOTE_WITNESS: ["foundsOnce", remoteLearner],
  DIALLED: ["foundsOnce", invitedLearner],
  DISK_REGISTRY: ["foundsOnce", inData(founding)],
  ID_NEVER_FOUNDS: ["foundsOnce", { ...founding, hasSetting: true }],
  ID_GATE: ["keepsClustersApart", founding],
  ID_ROLLBACK: ["keepsLastCopy", founding],
  BEGAN_LATER: ["keepsLastCopy", { ...founding, level: 4 }],
  REJOIN: ["neverForks", rejoining],
  NAMED_DIRECTORY: ["neverForks", rejoining],
  COUNT_REJOINS: ["neverForks", rejoining],
  QUORUM: ["keepsQuorum", powerCut],
  OUTDATED: ["keepsChoice", oldQuorum],
  FORCED_PREVAILS: ["converges", abandoned],
  OLD_QUORUM: ["converges", inData(oldQuorum)],
  REPLACED: ["converges", inData(movedVotes)],
  REMOVED: ["converges", inData({ ...recovery, elections: 1, recordsNoEpoch: true })],
  COORDINATOR: ["converges", inData(movedToLearner)],
  FIRST_EPOCH_OVER: ["converges", inData({ ...allWiped, moves: 1, moveTo: [3], hasOldFounders: true })],
  LATER_FORCE: ["converges", twoSurvivors],
  SECOND_SURVIVOR: ["keepsChoice", twoSurvivors],
  WRITES_CONTEST: ["keepsMajority", abandoned],
  FINISHED_IS_FINAL: ["converges", abandoned],
  ABANDONED_IS_VOID: ["keepsChoice", inData(abandoned)],
  ABANDONED_YIELDS: ["converges", abandoned],
};
