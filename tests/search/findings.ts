/**
 * The open findings: every known defect, however it was found. No simulator imports this file, so editing it draws no new seeds.
 * CONTRIBUTING.md says when an entry may be added or removed. An entry that groups small faults gives the place of the first.
 */
import type { Finding } from "./finding.ts";

/** Calls, storage, recoveries and changes of the cluster. */
const cluster: readonly Finding[] = [{
  name: "full-node-times-out-begun-requests",
  summary:
    "A request that a node has begun just before a full disk leaves it behind waits for its timeout. Only later requests are forwarded or refused.",
  harm: "transient",
  evidence: { kind: "code", file: "tests/chaos/full_disk.long.test.ts", quote: "n3 stays left behind" },
}, {
  name: "former-replica-stores-new-values",
  summary:
    "A change does not wait for a former replica that is down, cut off or out of disk space. If that recovers, it can store newer writes until it has left the group, and then erases them. A former acceptor needs entries in order to leave. Found by reading.",
  harm: "wrong data",
  evidence: { kind: "code", file: "core/directory.ts", quote: "[...heard, ...reported].filter(receives)" },
}, {
  name: "hung-former-replica-delays-change",
  summary:
    "A former replica whose disk hangs cannot leave its group, and keeps the change pending. So does one with a full disk, at nodes that are not its direct peers. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "edge/cluster/status/pending.ts", quote: 'symptom === "disk-full"' },
}, {
  name: "trimmed-copy-blocks-group",
  summary:
    "A replica decides an unvoted command of 0.1.x from its copy in each other group's log, or from the record of that copy in the group's checkpoints. If 0.5.0 or an earlier release wrote the first checkpoint that covers the copy, there is no record. If no replica of the first group has the outcome by then, that group stays blocked. Found by reading.",
  harm: "lasting",
  evidence: { kind: "code", file: "core/group/legacy/copies.ts", quote: "export class Copies" },
}, {
  name: "request-waits-for-paused-node",
  summary:
    "A client sends its timeout as a duration, so a write's deadline begins when a node reads the request. One that has waited in the socket of a paused node, or on its way there, is ordered long after the client has given up, and can replace a newer value. Reproduced with SIGSTOP.",
  harm: "wrong data",
  evidence: { kind: "code", file: "docs/reference/guarantees.md", quote: "from the client to that" },
}, {
  name: "replay-needs-dropped-replica",
  summary:
    "A node drops its replica of a group without first checkpointing its other groups past the unvoted commands of 0.1.x that they share with it. After a restart it replays such a command, and needs the outcome from a node that has all its groups. If that node is lost, the group stays blocked, and so does the recovery.",
  harm: "lasting",
  evidence: {
    kind: "seed",
    cause: { file: "core/merge/legacy/barrier.ts", quote: "return merge.canTakeWithout(group);" },
    test: "tests/edge/cluster/regrouped_nodes.test.ts",
    oracle: "recovery",
    message: /^still waiting for the recovery$/,
    counted: ["features: legacy-commit", "features: region-loss", "recoveries: survivors that lag"],
    seen: {
      commit: "980aa021",
      target: { simulator: "world" },
      seed: 457868558,
      message: "still waiting for the recovery",
    },
  },
}, {
  name: "regrouped-node-fails-backup",
  summary:
    "A node that drops a replica ends all its streams with `unreachable`. A backup that is just opening one takes that for a lost quorum, unless its own node has adopted the change too. It fails with `no-quorum`, or lists the group as missing if it may be partial.",
  harm: "transient",
  evidence: {
    kind: "seed",
    cause: {
      file: "services/dispatch/gather/backup.ts",
      quote: "absences.length > 0 && topology.groups !== topologyBefore.groups",
    },
    test: "tests/edge/cluster/regrouped_nodes.test.ts",
    oracle: "errors",
    message:
      /nothing explains no-quorum .*\(disturbed: nothing\): Cannot make a whole backup: group "\w+" has no quorum/,
    counted: ["features: backups", "features: sparse", "features: group-removal"],
    seen: {
      commit: "980aa021",
      target: { simulator: "world" },
      seed: 457868553,
      message:
        'nothing explains no-quorum for the call of saver 5 at n1 from 2481 to 2573 ms (disturbed: nothing): Cannot make a whole backup: group "g3" has no quorum; to save the rest, use --partial (HTTP: ?partial=true)',
    },
  },
}, {
  name: "lost-tail-counts-as-repaired",
  summary:
    "A truncated tail counts as repaired once the node votes again, whether or not a peer had its writes. If the last batch is destroyed at every node that held it, the group continues without an acknowledged write, the nodes report `repaired`, and `doctor` passes. Reproduced.",
  harm: "lost data",
  evidence: { kind: "code", file: "edge/storage/journal/disk_journal.ts", quote: "(isTruncated ? 1 : 0)" },
}, {
  name: "doctor-fails-on-new-link",
  summary:
    "`doctor` counts a link that is still being opened as failed. So its first run can fail in a healthy cluster whose regions have had no contact. A repeat passes. Reproduced.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/doctor/findings.ts", quote: "if (!link.connected) {" },
}, {
  name: "diverged-node-blocks-ring",
  summary:
    "A diverged node can be cleared before it has rolled back, and blocks a `ring` group until it does. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "core/group/history.ts", quote: "isSame ? this.#divergent.delete(from)" },
}, {
  name: "rollback-event-starts-late",
  summary:
    "If a quorum loses a ballot, begins it again at the same instance and then holds another election, the `gave-up` event starts at that election, and omits earlier lost writes. Found by reading.",
  harm: "wrong answer",
  evidence: {
    kind: "code",
    file: "core/group/history.ts",
    quote: "this.#partingFrom({ instance: upTo, started: theirs })",
  },
}, {
  name: "rollback-drops-good-checkpoint",
  summary:
    "A diverged node that crashes during its rollback may discard a correct checkpoint at startup, and has to fetch it again. Found by reading.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "edge/storage/checkpoints/restorer.ts",
    quote: "own && !this.#started && tracked.members.length > 1",
  },
}, {
  name: "read-restarts-after-transfer",
  summary:
    "After any state transfer, a poll of a log repeats its quorum check and its timeout. A session read without a generation can then get `compacted`, if a recovery has lost its position. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "services/log.ts", quote: "if (isRestored()) return await readAgain();" },
}, {
  name: "stalling-node-excuses-dead-peer",
  summary:
    "A node that stalls repeatedly keeps excusing a dead peer, so calls time out instead of failing fast. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "core/peers.ts", quote: "Math.max(peer.lastSeenAt, peer.excusedAt)" },
}, {
  name: "clearing-moved-log-stalls",
  summary:
    "The source clears a moved log in one step, which blocks the event loop for a time that grows with the log.",
  harm: "transient",
  evidence: { kind: "code", file: "services/machines/log/moves.ts", quote: "this.#leave(batch, 1);" },
}, {
  name: "recover-misleads",
  summary:
    "If the status request after a give-up fails, the error does not say that the give-up was applied. `recover` also prints `--lose` for a group that never began. A refused retry of `finishRecovery` can say that nothing was changed, although the first call applied. Found by reading.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/cluster/recover.ts", quote: "async function checkGivenUp(" },
}, {
  name: "restore-refuses-staging-clone",
  summary:
    "A restore refuses a staging clone that has production's cluster and node names, since it takes that for a loss.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/backup/restore.ts", quote: "hasIdentityOf(target, head);" },
}, {
  name: "expired-token-ends-stream",
  summary: "A stream ends if the token function returns the expired token once more. Found by reading.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/client/token.ts", quote: "if (token === refused) throw error;" },
}, {
  name: "get-many-overloads-small-node",
  summary:
    "With `backOff: false`, a node of 256 MiB refuses a `getMany` of 1 000 keys. Seen in an earlier release, and unconfirmed since. All gets still start at once.",
  harm: "usability",
  evidence: { kind: "code", file: "services/kv/get_many.ts", quote: "Promise.all(Array.from(keys, get))" },
}, {
  name: "outage-diagnostics-mislead",
  summary:
    "A client's timeout can name only the last attempt's duration, and the node that it called instead of the lost group. Beside a peer whose release is too old, `doctor` also suggests `recover`. `regions set --survive region` once logged false advice to restore a data directory. Seen in earlier releases, and unconfirmed since.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/client/attempts.ts", quote: '"timeout" ? this.#reported' },
}, {
  name: "gateway-omits-content-length",
  summary: "A gateway on Bun sends no `Content-Length`. Seen in an earlier release, and unconfirmed since.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/client/passing.ts", quote: "const response = await pass(" },
}, {
  name: "left-group-keeps-records",
  summary:
    "After a restart, a node keeps the journal records of a group that it has left in memory and on disk. It cannot tell them from those of a group that it has yet to learn of. It trims the log when it leaves, so whether more than a few remain is unconfirmed.",
  harm: "usability",
  evidence: { kind: "code", file: "core/hosting.ts", quote: "else this.orphans.add(record);" },
}, {
  name: "late-voters-leave-log-behind",
  summary:
    "Until an upgrade from 0.5.0 is finished, the catalog has no fences. A log that is created during the move of its prefix can then stay in the former group, if its creator crashes or times out, or if it is an automatic dead-letter log. Found by reading.",
  harm: "wrong data",
  evidence: {
    kind: "code",
    file: "services/dispatch/logs/fence.ts",
    quote: "if (!context.upgraded.isFinished) return {};",
  },
}, {
  name: "leap-delays-opened-job",
  summary:
    "A leap extends a job's due time if that is after its beginning. A due job that a take has opened but not handed out, or an open one that `runJob` has hastened, records no exact beginning. If another node's timestamps were ahead, it can be late by one leap. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "services/machines/queue/machine.ts", quote: "begun: settledAt ?? lease" },
}, {
  name: "leap-delivers-job-early",
  summary:
    "Leaps are not logged. So a delayed or leased job is delivered early if every replica that saw a leap fails or is cut off before it has extended the job, or if a follower takes it before noticing a leap of under 10 s. Found by reading.",
  harm: "wrong answer",
  evidence: {
    kind: "code",
    file: "services/queue/postponement.ts",
    quote: "if (replica.applied.major >= major) return;",
  },
}, {
  name: "stalled-clients-delay-large-items",
  summary:
    "Clients that stall at different large items are disconnected in rounds of 2 s, and other streams' items of over 64 KiB wait meanwhile. With 256 MiB a round has about 20 items of 1 MB, so 300 such clients cost about half a minute. Computed.",
  harm: "transient",
  evidence: { kind: "code", file: "edge/access/readers.ts", quote: "const readingMs = 2_000;" },
}, {
  name: "slow-clients-delay-large-items",
  summary:
    "A client that reads slowly is never disconnected, and keeps the room of its item until it has read it. With 256 MiB, about 24 such clients at different items of 1 MB make all other items of over 64 KiB wait, and a streamed scan with such a first page gets `overloaded`. Computed.",
  harm: "transient",
  evidence: { kind: "code", file: "edge/access/readers.ts", quote: "const burstFactor = 4;" },
}, {
  name: "crash-refuses-first-retry",
  summary:
    "A client that has seen no recent position resends a write that was never applied, just after its replica has crashed. If the table of idempotency records has turned over since the last checkpoint, the call fails with `compacted` and the outcome `unknown`, because the replica dates those records by their replay. So can the first write of a client whose position is older than the evicted record of a resend. Repeating the call with the same idempotency key succeeds. Found by reading.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "services/machines/idempotency/horizon.ts",
    quote: "The time until it is loaded does not count.",
  },
}, {
  name: "heartbeat-fills-slow-queue",
  summary:
    "A stream's own heartbeat can fill the last bytes of its queue. A client that has just resumed reading can then still get `slow-reader`, and has to resume. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "edge/protocols/http/streams/streams.ts", quote: "stopBeat = every(" },
}, {
  name: "queued-accepts-delay-catch-up",
  summary:
    "What a coordinator sends while its HTTP/2 link to a returning replica connects stays on that link. The replica then makes progress, so it does not fetch, which would be faster. Reproduced in simulation: 30 MB that are written in that moment take 98 round trips of 160 ms instead of under 30.",
  harm: "transient",
  evidence: { kind: "code", file: "core/group/catchup.ts", quote: "log.last !== this.#behindAt" },
}, {
  name: "return-awaits-next-item",
  summary:
    "On a client, `return()` of a tail, a watch or deliveries does not resolve while a `next()` waits for an item. It does on an embedded node. Aborting the stream's `signal` ends both. Reproduced.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/client/follow.ts", quote: "export async function* eventsFrom(" },
}, {
  name: "slow-start-passes-as-proxy",
  summary:
    "If a first watch gets its entries but no `caught-up` for 3 s, as behind a parked transaction, the client blames a proxy. It calls `onReconnect`, and reads server-sent events for ten minutes. So it does if deliveries take that long to resume as CBOR. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "edge/client/follow.ts", quote: "const owedMs = 3_000;" },
}, {
  name: "deno-fallback-binds-once",
  summary:
    "If a later Deno changes its internal server function, the node binds its port again for `Deno.serve`. If that fails, the rejection is unhandled. Found by reading.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "edge/runtime/deno_connections.ts",
    quote: "return serveAll(bound, handlers);",
  },
}, {
  name: "deno-outgrows-small-limit",
  summary:
    "On Deno with a limit of 256 MiB, 300 stalled watchers of 900 kB values take the node to 215 to 250 MiB, and got it killed in 2 of 24 runs. Deno uses more memory when idle than the other runtimes, and its server's buffers can fill between two polls of the memory guard. Reproduced, but the share of each is not measured.",
  harm: "transient",
  evidence: { kind: "code", file: "edge/runtime/deno.ts", quote: "streamBufferBytes: 256 << 10" },
}, {
  name: "deno-ends-watch-without-position",
  summary:
    "While memory is short, a node on Deno ends the busiest streams even if their clients read. A watch that is still reading the existing entries cannot resume, and may fail with `unreachable`. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "edge/access/readers.ts", quote: "limitServerBuffers(bytesMax: number)" },
}, {
  name: "read-gate-misses-later-record",
  summary:
    "The read gate looks for a large record only in the run of a page's first offset. Many readers that begin just before that run can each copy the record in one tick. Found by reading.",
  harm: "transient",
  evidence: { kind: "code", file: "services/log.ts", quote: "machine.largeBytesAt(log.name, from)" },
}, {
  name: "loss-passes-as-wrong-address",
  summary:
    "Under 30 % loss, about one UDP connection in 5 000 is closed a few seconds after its handshake, and the reason blames the node's address. The driver dials again. tests/edge/network/link/udp/handshake.test.ts reproduces it, and allows one redial in 50 for it.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "edge/network/link/udp/connection.ts",
    quote: "it may know this node by another address",
  },
}];

/** Queues, workers and schedules. */
const jobs: readonly Finding[] = [{
  name: "restore-omits-job-history",
  summary:
    "After `replace`, attempts and last errors start anew, and a consumer that was forgotten since the backup gets the later jobs again. A dead letter that was trimmed since comes back only if its log is deleted first, as the restore's error says. A consumer that `keep` leaves gets no back-off and no dead letter of the records that its log lacked.",
  harm: "usability",
  evidence: {
    kind: "code",
    file: "docs/reference/backups.md",
    quote: "Attempts and last errors start anew.",
  },
}, {
  name: "keep-does-not-verify-jobs",
  summary:
    "If `keep` finds records in a log, it reports the number of a placed consumer's jobs, but does not verify it, since later cancellations stay in force.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/backups/restore/restore_log.ts", quote: "const isExact =" },
}, {
  name: "replaced-job-is-retried",
  summary:
    "A job that is replaced while it runs, and then fails, is retried after its replacement. So the old value wins, and `work` only warns. Reproduced.",
  harm: "wrong data",
  evidence: {
    kind: "code",
    file: "docs/building/queues.md",
    quote: "A running job is not affected, and is retried if it fails",
  },
}, {
  name: "crashes-can-take-healthy-jobs",
  summary:
    "A crash can still make a dead letter of a healthy job: with `maxTries: 1`, with `consume` or `take`, and if several jobs that kill their process arrive during its attempts, since each runs twice before it is a suspect. Found by reading.",
  harm: "usability",
  evidence: { kind: "code", file: "services/machines/queue/crashes.ts", quote: "export const fatalCrashes" },
}, {
  name: "exhausted-job-runs-without-letters",
  summary:
    "While a region cannot create a dead-letter log, `work` runs an exhausted job again every 10 s, unless `maxTries` is 1. In 0.4.0 the job waited. Found by reading.",
  harm: "usability",
  evidence: { kind: "code", file: "services/queue/consume.ts", quote: "const postponeMs = 10_000;" },
}, {
  name: "unreached-job-counts-differ",
  summary:
    "Until a take reaches its record, a job that was run now is never overdue. One that was cancelled by its key holds back retention, and can pass for overdue behind 2 000 others. A leap of the clock counts both as delayed again. Found by reading.",
  harm: "usability",
  evidence: { kind: "code", file: "services/queue/info.ts", quote: "const exceptions = tableOf(" },
}, {
  name: "first-lookup-reads-dead-letters",
  summary:
    "The first lookup of a job after a node's start reads its dead-letter log to build an index, which took 0.6 s for 200 000 letters. That index, of up to 32 MiB for a group, is not counted in the memory budget.",
  harm: "transient",
  evidence: { kind: "code", file: "services/queue/letter_index.ts", quote: "const heldBytesMax" },
}, {
  name: "dead-letter-count-differs",
  summary:
    "`deadLetters` omits the letters from before level 5, and is too high after a trim of a shared or remote dead-letter log, until a replay reaches its end. The listing is right. Found by reading.",
  harm: "usability",
  evidence: {
    kind: "code",
    file: "services/queue/dead_letters.ts",
    quote: "export function deadLetterCount(",
  },
}, {
  name: "idle-worker-awaits-frozen-node",
  summary:
    "A client that only waits for jobs leaves a frozen node when its poll times out, after about 23 s. Calculated.",
  harm: "transient",
  evidence: { kind: "code", file: "services/queue/consume.ts", quote: "const waitMs = 20_000;" },
}];

/** State machines, the SQLite adapter and tenants. */
const applications: readonly Finding[] = [{
  name: "replay-without-effects-is-unchecked",
  summary:
    "Changed code under an unchanged `rulesVersion` can change the effects of commands that have no digest: those of a machine without `digestEffects`, of a package of 0.4.0, or whose results retention has deleted. A later digest of the state stops it, and so does a running replica that is not silent for two seconds. Otherwise it only warns, if both builds are named. Under `earlierVersions`, the first new replica does not warn.",
  harm: "wrong data",
  evidence: { kind: "code", file: "edge/state_machine/comparison.ts", quote: "async continueUnchecked()" },
}, {
  name: "sqlite-replicas-differ",
  summary:
    "In a column without a numeric type, one command stores `42.0` with Node's SQLite driver, and `42` with Bun's. `lastInsertRowid` after a skipped insert differs after a restore, which stops the replica. Both warn, since a change would alter replays. Reproduced.",
  harm: "wrong data",
  evidence: { kind: "code", file: "edge/sqlite/effects.ts", quote: "function guardRowid(" },
}, {
  name: "sqlite-snapshot-omits-state",
  summary:
    "`PRAGMA user_version`, `application_id` and temporary tables are in no snapshot. The adapter warns. A library of 0.4.0 would stop at a snapshot that had them. Reproduced.",
  harm: "lost data",
  evidence: { kind: "code", file: "edge/sqlite/store.ts", quote: "const headerFields" },
}, {
  name: "edited-migration-is-skipped",
  summary:
    "After a rollback, an edited migration does not run. Nothing warns if it is a function, or if the edit changes only rows and the file is new. It warns wrongly if a command has dropped or renamed what a migration has created.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/sqlite/schema_checks.ts", quote: "export function checkMigrated(" },
}, {
  name: "sqlite-effects-have-gaps",
  summary:
    "Changed code under the same version is not stopped if it differs only in what the SQLite digest omits, such as earlier rows of a virtual table, or any command beside a full-text table on Bun 1.4. The guide lists the gaps.",
  harm: "wrong data",
  evidence: { kind: "code", file: "edge/sqlite/effects.ts", quote: "#reactsToTriggers(): boolean" },
}, {
  name: "early-statement-sees-triggers",
  summary:
    "The SQLite adapter cannot read a statement that was prepared before `sqliteMachine()`. If it uses `total_changes()`, copies a whole table, drops a column, or updates a unique column of several rows, the adapter's triggers can change its result, and a replay of a command of 0.4.0 then stops.",
  harm: "broken program",
  evidence: { kind: "code", file: "edge/sqlite/observer.ts", quote: 'wrap(handle, ["prepare", "query"]' },
}, {
  name: "cascade-order-after-restore",
  summary:
    "A snapshot lacks the order in which tables were created, and a restore takes it from the replica's own file. For tables that `apply` creates, foreign keys can then cascade in another order, which triggers on both tables can observe.",
  harm: "wrong data",
  evidence: { kind: "code", file: "edge/sqlite/snapshot.ts", quote: "export function createTables(" },
}, {
  name: "large-revert-is-judged-in-steps",
  summary:
    "Above its quota, a revert of several transactions is refused at a step that adds something, even if the whole revert would free more. Reverting the range with the deletions first helps. Found by reading.",
  harm: "usability",
  evidence: { kind: "code", file: "services/dispatch/gather/revert.ts", quote: "async function step(" },
}, {
  name: "forwarded-calls-have-no-holder",
  summary:
    "A replica counts the short calls from other nodes as one holder, so a tenant's flood through one node can get a neighbour's forwarded calls refused. A full node also sheds a JWT that it has not verified yet, or that is in the URL. Found by reading.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "services/call/peers/peers.ts",
    quote: "holder: waitMs ? trail?.holder : undefined",
  },
}, {
  name: "some-limits-have-no-reserve",
  summary:
    "One tenant can still take all parked or undecided commands of a group, all unfinished moves, both backups of single logs at a node, or the connections of the etcd port. Found by reading.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "edge/runtime/shared_port.ts",
    quote: "this.#sockets.size >= connectionsMax",
  },
}, {
  name: "tenant-delays-ttls",
  summary:
    "The keys of a group expire earliest first, whoever owns them. Behind 200 000 keys that expired together, a neighbour's key was deleted 0.7 s late. `doctor` names no tenant. Reproduced.",
  harm: "transient",
  evidence: { kind: "code", file: "services/kv/expiry.ts", quote: "bytes: encodeExpire(" },
}, {
  name: "small-changes-evict-all-history",
  summary:
    "A tenant that makes very many changes of any size evicts every tenant's oldest history, because only values leave early, and records in order. Their readers get `compacted`, and `doctor` names the prefix. A fix must rewrite runs without the largest holder's records, renumber the rest, and move the cursors. Reproduced.",
  harm: "lasting",
  evidence: {
    kind: "code",
    file: "services/machines/kv/holders.ts",
    quote: "if (size < valueBytesMin) continue;",
  },
}, {
  name: "move-erasure-becomes-incomplete",
  summary:
    "The erasure of a move that was `complete` is incomplete again while a node repeats it as a precaution, without a quorum of the configuration group, or while a node is down after a later change of the configuration. Its id has no position.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "edge/node/services/erasures.ts",
    quote: "The same move may be made again, with the same id.",
  },
}, {
  name: "flood-fails-unapplied-retry",
  summary:
    "A group has one eviction horizon for all holders. After another tenant's flood, the marked retry of a write that was never applied ends as `unknown`, although its holder has lost no record. Found by reading.",
  harm: "transient",
  evidence: {
    kind: "code",
    file: "services/machines/idempotency/horizon.ts",
    quote: "export function mayBeEvicted(",
  },
}, {
  name: "records-without-reserve",
  summary:
    "The idempotency records of spanning groups are evicted oldest first, whoever wrote them. After a flood, a neighbour's unmarked retry is applied again. Their replicas hold different sets of records, since one whose log is gone stores none, so a reserve needs a placeholder in every replica. Found by reading.",
  harm: "wrong data",
  evidence: {
    kind: "code",
    file: "services/machines/idempotency/reserve.ts",
    quote: "export class Reserve {",
  },
}, {
  name: "mirror-triggers-need-their-table",
  summary:
    "If a program drops the internal table `carillon_mirrors`, the triggers on a mirror's table fail until the mirror's next start. So do writes to that table, and any `ALTER TABLE … RENAME`. A running mirror stops with SQLite's bare error. Reproduced.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/sqlite/sink_guard.ts", quote: "CREATE TRIGGER" },
}, {
  name: "refused-jobs-wait-without-end",
  summary:
    "A job that a quota refuses never becomes a dead letter. If the queue's own records fill the quota, or the write alone exceeds it, the job waits until an operator acts. Several workers can also slowly take waiting jobs above `keyMemory`. Found by reading.",
  harm: "usability",
  evidence: {
    kind: "code",
    file: "services/queue/quota_wait.ts",
    quote: "It waits for room, and keeps its attempts.",
  },
}, {
  name: "sqlite-digest-counts-writes",
  summary:
    "The SQLite digest includes a row that is written with its old values. If `apply` skips such writes by a cache in memory, a replay after a restart stops as `diverged`, although the state is equal.",
  harm: "broken program",
  evidence: { kind: "code", file: "edge/sqlite/tracking.ts", quote: 'trigger("update", "UPDATE"' },
}, {
  name: "sqlite-triggers-meet-running-query",
  summary:
    "While `apply` iterates over a query, the SQLite adapter cannot drop its triggers, so `total_changes()`, a copy of a whole table or an `UPDATE` whose order matters can give another result than in 0.4.0. After a change of the triggers, a `ROLLBACK TO` first reads the query's remaining rows, which then miss later writes.",
  harm: "broken program",
  evidence: { kind: "code", file: "edge/sqlite/effects.ts", quote: "#suspendUnlessReading(): void" },
}, {
  name: "erased-partner-splits-command",
  summary:
    "In a command of three or more partitions, a paused replica of an erased one may reach one partner after another has continued without it. If the name is recreated while a partner waits, the new replica gives `undefined` where another had a value. A fence in the partners' logs would make replicas on 0.5.0's library diverge from new ones, and no gate covers libraries. Found by reading.",
  harm: "wrong data",
  evidence: {
    kind: "code",
    file: "edge/cluster/erase/partners.ts",
    quote: "All partitions of a command must get the same value",
  },
}];

/** Deployments, installers, hints and the manual. */
const operations: readonly Finding[] = [{
  name: "readiness-builds-whole-status",
  summary:
    "Each request for /readyz builds the status of the whole cluster, so its cost grows with the nodes and groups. A busy client sends three to each of its URLs twice a minute. With 96 clients of 12 nodes, that took about 0.3 % of a core on each node.",
  harm: "usability",
  evidence: {
    kind: "code",
    file: "edge/access/access.ts",
    quote: "const status = await this.#node.carillon.status();",
  },
}, {
  name: "cross-region-commands-lower-throughput",
  summary:
    "With four regions, 10 % of cross-region transactions cost a third of the throughput, because six replicas park, evaluate and execute each. Nodes that are capped at 0.1 cores lose as much at 1 %, to the packets and syncs of each period.",
  harm: "usability",
  evidence: { kind: "code", file: "docs/design/experiments.md", quote: "our merge, 10 %, whole core" },
}, {
  name: "global-ring-overhead-grows",
  summary:
    "With `rr`, four regions reach 0.63 of linear throughput, because every member of the global ring relays skips and exchanges heartbeats with all others. With `ts` and a spanning group, frequent heartbeats still grow with the square of its size.",
  harm: "usability",
  evidence: {
    kind: "code",
    file: "core/heartbeats.ts",
    quote: "if (this.#hasSpans || now < awaitedUntil) return true;",
  },
}, {
  name: "vertical-scaling-of-puts-undecided",
  summary:
    "Rounds of 45 s do not decide whether 12 nodes carry three times the puts of 3: they range from 2.98 to 3.87. Six nodes hold with no margin. The experiment needs longer rounds, and the cause of the variance is not measured.",
  harm: "usability",
  evidence: { kind: "code", file: "bench/evaluation/vertical.ts", quote: "540 / nodes" },
}, {
  name: "dropped-stream-may-print-stack",
  summary:
    "Bun prints the reason of an aborted response, so a node may print a stack trace when it drops a slow reader. Seen with a test server, not with a node.",
  harm: "usability",
  evidence: {
    kind: "code",
    file: "edge/protocols/http/streams/streams.ts",
    quote: "Cannot continue this stream: its client does not read",
  },
}, {
  name: "demo-keeps-refusal",
  summary:
    "After a repair, the demo's page still reports that a region is down, until the next message is sent.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/demo/messages.ts", quote: "down, so no group receives it" },
}, {
  name: "eviction-races-with-probe",
  summary:
    "Kubernetes sees a change of readiness only after about 6 s, and an evicted pod runs for 5 s more. A healthy pod that is evicted just as another fails or becomes evictable can cost a quorum until one returns. `nodes drain --wait` waits for both.",
  harm: "lasting",
  evidence: { kind: "code", file: "edge/cluster/stop/eviction_probe.ts", quote: "const settleMs" },
}, {
  name: "silent-peers-free-last-replica",
  summary:
    "A node cannot tell lost machines from a partition. If a quorum of its group is silent, and refuses no connection, its pod may be evicted although it has the last running replica. Its volume stays.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cluster/stop/answer.ts", quote: "get #isCutOff" },
}, {
  name: "unrecorded-location-trusts-stopped-nodes",
  summary:
    "A directory without `location.json`, as of 0.4.0, cannot tell its own stopped nodes from those of another cluster with the same names. If none responds, `rollout up` installs its files on them.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/rollout/location.ts", quote: "if (!areAbsent) return;" },
}, {
  name: "added-region-without-keys-gets-prefix",
  summary:
    "`regions add` always takes a prefix. So a region that a rollout adds with `prefixes = []` and no `keys` gets its default prefix.",
  harm: "usability",
  evidence: {
    kind: "code",
    file: "edge/cli/layout/layout.ts",
    quote: "return claimsOf(region).flatMap(within)[0];",
  },
}, {
  name: "compose-keeps-project-of-renamed-cluster",
  summary:
    "`deploy compose --force` keeps the project's name even if nobody has edited it. A cluster that is generated into the same directory under another name silently gets the earlier one's volumes.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/deploy/regeneration.ts", quote: "function withStorage" },
}, {
  name: "budget-misses-ready-pods",
  summary:
    "A pod counts as healthy if it passes `/readyz` and only its coordinator finds it sick, or if it is cut off and its own region cannot spare it. Without `nodes drain --wait`, Kubernetes may then evict another member of its group. A budget with `maxUnavailable: 0` prevents that. Found by reading.",
  harm: "lasting",
  evidence: { kind: "code", file: "edge/cli/deploy/kubernetes.ts", quote: "maxUnavailable: 1" },
}, {
  name: "added-region-gets-default-claims",
  summary:
    "The StatefulSet of an added region gets the default size and storage class, even if the others were edited. `deploy --add-region` says so, but `rollout add-region` leaves no time to edit them.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/deploy/claims.ts", quote: "export function newSetNotes" },
}, {
  name: "listed-edits-may-show-secrets",
  summary:
    "`deploy --force` recognizes secrets in the lines that it drops by their keys. It prints one under an unusual key, or in a command's arguments.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/deploy/edit_listing.ts", quote: "const secretKey" },
}, {
  name: "fetch-corrupts-files-that-are-not-utf-8",
  summary:
    "A receipt keeps files as UTF-8 text. If `kustomization.yaml` was rolled out in UTF-16 or Windows-1252, `rollout fetch` writes it with replacement characters, without a warning. Save it as UTF-8.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/cli/rollout/versions.ts", quote: "text: textOf(content)" },
}, {
  name: "moved-node-may-start-on-old-volume",
  summary:
    "After a move with Compose, the node's former volume remains. A rollout that names the node accepts it as new storage, although its data is outdated. Only the manual says to delete it. Found by reading.",
  harm: "lost data",
  evidence: { kind: "code", file: "edge/cli/rollout/location.ts", quote: "await driver.checkStorage?.(" },
}, {
  name: "installer-does-not-name-a-crash",
  summary:
    "If the executable dies by a signal, as on a CPU without SSE4.2 such as QEMU's `qemu64`, install.sh prints an empty reason. It then suggests running the source with Bun, which crashes there too. The npm package starts on Node.",
  harm: "usability",
  evidence: { kind: "code", file: "install.sh", quote: "Cannot start carillon on this machine" },
}, {
  name: "hono-gateway-logs-ended-streams",
  summary:
    "On Node, a gateway fails the body of a stream with the reason of the request's signal when its caller leaves. @hono/node-server prints that, so each ended watch logs `Error: aborted`. No caller is affected.",
  harm: "usability",
  evidence: { kind: "code", file: "edge/requests/dispatched.ts", quote: "throw this.#signal.reason" },
}];

export const findings: readonly Finding[] = [...cluster, ...jobs, ...applications, ...operations];
