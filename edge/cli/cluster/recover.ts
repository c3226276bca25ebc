/** carillon recover: restores a quorum after most acceptors of a group are permanently lost. */
import { CarillonError, restated } from "../../../core/errors.ts";
import { unconfirmedReason } from "../../../core/founding.ts";
import type { Carillon, ClusterStatus } from "../../../services/api.ts";
import type { Admin, CheckReport, ClusterConfig, RecoveryResult, RecoveryStatus } from "../../admin/api.ts";
import { repairCommand } from "../../cluster/check/report.ts";
import type { Emptied } from "../../cluster/document/config_view.ts";
import { givingUp } from "../../cluster/recovery/give_up.ts";
import { rangeText } from "../../cluster/changes/keys.ts";
import {
  checkNamed,
  checkSurvivors,
  recoverCommand,
  rescueOf,
  type Uncopied,
  uncopiedGroups,
} from "../../cluster/recovery/recovery.ts";
import { quote, quoted } from "../../cluster/document/refusals.ts";
import { regionOfGroup } from "../../cluster/regions/owner.ts";
import { checkCanClose } from "../../cluster/changes/restoring.ts";
import { sleep } from "../../util/timer.ts";
import { type Call, exits, UsageError } from "../command.ts";
import { peerUrl, timeoutOf, urlsOf, withNode } from "../connect.ts";
import { interruptible } from "../io/interruptible.ts";
import { warnOfPolicies } from "./cluster.ts";

/** By then, a node has noticed that it is cut off. */
const noticeMs = 5_000;
const pollMs = 300;
const withinMs = 60_000;
/** How long a silent node gets to respond to this command, and then to connect to the cluster. */
const askMs = 2_000;
const connectMs = 3_000;
const suggestion =
  /carillon (?:doctor|nodes remove NODE|recover(?: --repair| --(?:lose|give-up) [^\s)]+)*)( --url)?/g;

export function recover(call: Call): Promise<number> {
  return (call.on("repair") ? repair(call) : recoverLost(call)).catch((error) => {
    if (!(error instanceof CarillonError)) throw error;
    // A node does not know the address at which it was reached.
    const located = (command: string): string => call.text("url") === undefined ? command : at(call, command);
    const message = error.message.replace(
      suggestion,
      (command, url) => url ? command : located(closed(call, command)),
    );
    throw message === error.message ? error : restated(error, message);
  });
}

/** Without the flag, a suggested give-up would open the empty group. */
function closed(call: Call, command: string): string {
  const backup = call.text("restoring");
  return backup === undefined || !command.includes("--give-up")
    ? command
    : `${command} --restoring ${quoted(backup)}`;
}

function recoverLost(call: Call): Promise<number> {
  return withNode(call, async (node) => {
    const { admin } = node;
    const { output } = call;
    const lost = call.text("lose");
    const named = call.text("give-up");
    const giveUp = named === undefined ? undefined : namesIn(named);
    const restoring = call.text("restoring");
    if (restoring !== undefined) {
      if (giveUp === undefined) call.fail("--restoring needs --give-up");
      checkCanClose((await node.status(timeoutOf(call))).commandLevel ?? 0);
    }
    const config = await admin.config(timeoutOf(call));
    const status = await settledStatus(call, admin, config);
    const { losses, silent, emptied, forced = [] } = status;
    const uncopied = uncopiedGroups(config, [...silent, ...emptied?.nodes ?? []], emptied);
    if (
      losses.length + uncopied.length === 0 &&
      !(lost !== undefined && (call.on("force") || await isUnfinished(call, admin, lost)))
    ) {
      await checkCoordinators(call, node);
      await checkUndamaged(call, admin);
      throw new CarillonError(
        "bad-request",
        "Cannot recover: every group has a quorum, so nothing is lost. " +
          "To remove a node, run: carillon nodes remove NODE. Nothing was changed",
      );
    }
    checkAgreed(config, status);
    if (output.format !== "text") {
      await output.json({
        losses,
        silent,
        ...emptied && { emptied },
        ...uncopied.length > 0 && { uncopied },
      });
    } else if (losses.length > 0) {
      await output.table(
        ["GROUP", "MISSING", "COMPLETE UP TO", "SURVIVOR"],
        losses.map((
          { group, missing, position, by },
        ) => [group || "(the cluster)", missing.join(" "), position, by]),
      );
    }
    if (lost === undefined) {
      const missing = [
        ...losses.flatMap((loss) => loss.missing),
        ...uncopied.flatMap(({ holders }) => holders),
      ];
      for (const group of uncopied) await output.note(lossText(group, emptied));
      for (const advice of new Set(uncopied.map((group) => restoreAdvice(config, group)))) {
        await output.note(advice);
      }
      const others = silent.filter((name) => !missing.includes(name));
      if (others.length > 0) {
        await output.note(
          `${others.join(", ")} cannot be reached either, and may hold writes that the other nodes lack.`,
        );
      }
      if (forced.length > 0) {
        await output.note(
          `An unfinished recovery has already continued ${forced.join(", ")}. ` +
            "Nodes that return roll back the writes that only they stored there.",
        );
      }
      const saved = forced.length > 0 ? "nothing more" : "nothing";
      const command = recoverCommand(
        [...new Set([...missing, ...others])],
        [...new Set(uncopied.map(({ label }) => label))],
      );
      await output.note(
        `Nothing was changed. ${
          !emptied?.nodes.length
            ? `If you can restart these machines, ${saved} is lost. If they and their disks are permanently lost`
            : `${
              emptied.nodes.join(", ")
            } restarted without data or on an outdated directory, and will stay in the cluster. If the latest data is permanently lost`
        }, ` +
          `this command continues without the writes that only they stored:\n  carillon ${command} --url ${
            quoted(urlsOf(call)[0])
          }`,
      );
      return exits.precondition;
    }
    checkLost(namesIn(lost), config, status);
    if (uncopied.length > 0) checkNamed(silent, namesIn(lost), giveUp);
    const givenUp = uncopied.length > 0 || giveUp !== undefined
      ? checkSurvivors(config, namesIn(lost), giveUp, emptied)
      : [];
    const run = async (): Promise<RecoveryResult> => {
      await regainQuorums(call, admin, lost, giveUp);
      const result = await retry(
        call,
        () => admin.finishRecovery(namesIn(lost), { ...timeoutOf(call), giveUp, restoring }),
      ).catch(async (error) => {
        if (!(error instanceof CarillonError) || error.code !== "bad-request") throw error;
        // The refusal may be that of a retry, at a node that has restarted since it applied the request.
        const now = await admin.config(timeoutOf(call)).catch(() => null);
        if (losses.length === 0 && now?.version === config.version) throw error;
        throw partlyApplied(error, "it may have been applied", "; try: carillon doctor");
      });
      if (givenUp.length > 0) await retry(call, () => checkGivenUp(call, admin, givenUp));
      return result;
    };
    const { repaired = [], unchecked } = await interruptible(
      call,
      "the recovery",
      run,
      `; try: carillon ${recoverCommand(namesIn(lost), giveUp ?? [])}`,
    );
    if (output.format === "text") {
      const { nodes } = await admin.config(timeoutOf(call));
      const kept = namesIn(lost).filter((name) => nodes.some((one) => one.name === name));
      const parts = namesIn(lost).filter((name) => !kept.includes(name));
      if (kept.length > 0) parts.push(`the old data of ${kept.join(", ")}`);
      await output.line(`The cluster continues without ${parts.join(", ")}`);
    }
    for (const sentence of repaired) await output.note(`${sentence}.`);
    await output.note("Logs may use the offsets of lost records again.");
    if (config.groups.length > 1) {
      await output.note(
        "Transactions, appends and messages among the lost writes stay applied in their other groups.",
      );
    }
    if (losses.some(({ group }) => group === "") || forced.includes(config.configurationGroup?.name ?? "")) {
      await output.note(
        `Tokens that were revoked shortly before the loss may work again. Check: ${
          at(call, "carillon token ls")
        }`,
      );
    }
    if (unchecked === undefined) {
      const command = at(call, repairCommand);
      await output.note(
        `The groups are unchecked, because the node is older than 0.3.0. After upgrading, run: ${command}`,
      );
    } else await noteUnchecked(call, unchecked);
    await warnOfPolicies(call, await admin.config(timeoutOf(call)), config);
    for (const { name } of givenUp) {
      const { acceptors } = (await admin.config(timeoutOf(call))).groups.find((group) =>
        group.name === name
      )!;
      await output.note(
        `Group ${name} continues empty on ${acceptors.join(", ")}${
          restoring === undefined ? "" : ", closed to applications"
        }. To restore its keys and logs from the file backup.carillon:\n` +
          `  carillon backup restore backup.carillon --group ${quoted(name)} --existing keep --url ${
            quoted(urlsOf(call)[0])
          }`,
      );
      const region = regionOfGroup(config, name);
      if (region === undefined || region.nodes.some((node) => acceptors.includes(node))) continue;
      await output.note(
        `Add nodes to region ${region.name} first, or add --layout keep to store its data elsewhere until then. ` +
          `In a deployment directory, this does all steps: carillon rollout restore --region ${
            quoted(region.name)
          }`,
      );
    }
    return exits.fine;
  });
}

/**
 * A group's members may miss a node that has just returned, or that only they cannot reach. They would continue without
 * its writes, and only then would this node refuse to remove it.
 */
function checkAgreed({ nodes }: ClusterConfig, { losses, silent, emptied }: RecoveryStatus): void {
  const lost = [...silent, ...emptied?.nodes ?? []];
  const disputed = nodes.find(({ name, state }) =>
    state !== "invited" && !lost.includes(name) && losses.some(({ missing }) => missing.includes(name))
  );
  if (disputed === undefined) return;
  throw new CarillonError(
    "bad-request",
    `Cannot recover yet: ${disputed.name} is reachable, but other nodes report it as missing. Nothing was changed. ` +
      "Repeat the command in a few seconds, or repair the network between them; try: carillon doctor",
  );
}

/** Refuses a mistaken name before another refusal can repeat it in its command. */
function checkLost(lost: readonly string[], { nodes }: ClusterConfig, status: RecoveryStatus): void {
  const { losses, silent, emptied, forced, removed } = status;
  const refuse = (reason: string): never => {
    throw new CarillonError(
      "bad-request",
      `Cannot recover: ${reason}. Nothing was changed; try: carillon recover`,
    );
  };
  const unknown = removed &&
    lost.find((name) => name !== "" && !removed.includes(name) && nodes.every((node) => node.name !== name));
  if (unknown !== undefined) refuse(`there is no node ${quote(unknown)}`);
  const missing = [...silent, ...emptied?.nodes ?? [], ...losses.flatMap((loss) => loss.missing)];
  const live = nodes.find(({ name, state }) =>
    lost.includes(name) && !missing.includes(name) && state !== "invited"
  );
  // A wiped node looks healthy once its groups are forced, which an older node does not report.
  const mayBeRepeat = (forced !== undefined || removed === undefined) &&
    silent.every((name) => lost.includes(name));
  if (live !== undefined && !mayBeRepeat) {
    refuse(`${live.name} is reachable, so it is not lost; stop it first if it must be removed`);
  }
}

function repair(call: Call): Promise<number> {
  if (["lose", "give-up", "restoring"].some((flag) => call.text(flag) !== undefined)) {
    throw new UsageError(
      "Cannot use --repair with --lose or --give-up: every recovery ends with a repair",
      "carillon recover --help",
    );
  }
  return withNode(call, async ({ admin }) => {
    const { output } = call;
    const run = () => retry(call, () => admin.repair(timeoutOf(call))).catch(explainOldNode);
    const report = await interruptible(call, "the repair", run, `; try: ${at(call, repairCommand)}`);
    const { repaired, findings, unchecked } = report;
    const isFine = findings.length + unchecked.length === 0;
    if (output.format !== "text") await output.json(report);
    else {
      for (const sentence of repaired) await output.line(`${sentence}.`);
      if (isFine) await output.line("The groups agree with each other and the configuration");
    }
    for (const { message, command } of findings) {
      await output.note(`Not repaired: ${message}; try: ${at(call, command)}`);
    }
    await noteUnchecked(call, unchecked);
    return isFine ? exits.fine : exits.failed;
  });
}

function explainOldNode(error: unknown): never {
  if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
  throw new CarillonError(
    "config",
    "Cannot repair the cluster: upgrade all nodes to 0.3.0 first. Nothing was changed; try: carillon rollout up --help",
  );
}

async function noteUnchecked(call: Call, unchecked: CheckReport["unchecked"]): Promise<void> {
  for (const { group, reason } of unchecked) {
    await call.output.note(`Group ${group} is unchecked: ${reason}.`);
  }
  if (unchecked.length > 0) await call.output.note(`Once they respond, run: ${at(call, repairCommand)}`);
}

/** An earlier recovery may have been interrupted before its repair, or have had none. */
async function checkUndamaged(call: Call, admin: Admin): Promise<void> {
  const report = await admin.check(timeoutOf(call)).catch((error) => {
    if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
  });
  const finding = report?.findings[0];
  if (finding === undefined) return;
  throw new CarillonError(
    "bad-request",
    `Cannot recover: every group has a quorum, but the cluster is damaged. ${finding.message}. ` +
      `Nothing was changed; try: ${at(call, finding.command)}`,
  );
}

function at(call: Call, command: string): string {
  return `${command} --url ${quoted(urlsOf(call)[0])}`;
}

/** A node that has just started is silent until its links are up, and a recovery would remove it. So it is asked directly. */
async function settledStatus(call: Call, admin: Admin, config: ClusterConfig): Promise<RecoveryStatus> {
  const first = await admin.recoveryStatus(timeoutOf(call));
  const asked = config.nodes.filter(({ name, http }) => first.silent.includes(name) && http !== "");
  const running = (await Promise.all(asked.map(async ({ name, http }) => {
    const status = await statusAt(call, http);
    return status?.node === name && status.cluster === config.cluster ? [{ ...status, http }] : [];
  }))).flat();
  if (running.length === 0) return first;
  await sleep(call.clock, connectMs);
  const status = await admin.recoveryStatus(timeoutOf(call));
  for (const { node, notReady, http } of running.filter(({ node }) => status.silent.includes(node))) {
    if (notReady.some((reason) => reason.includes(unconfirmedReason))) {
      throw new CarillonError(
        "bad-request",
        `Cannot recover yet: ${node} is up with an empty disk, but has not connected to the cluster. Nothing was changed. ` +
          "Repeat the command in a few seconds, or stop that node if it must be removed; try: carillon doctor",
      );
    }
    await checkCutOff(
      call,
      node,
      http,
      config.nodes.map(({ name }) => name).filter((name) => !status.silent.includes(name)),
    );
    await call.output.note(`${node} is running, but the cluster cannot reach it. A recovery removes it.`);
  }
  return status;
}

/** The node that was asked may be the only one that cannot reach `node`, whose writes a recovery would then lose needlessly. */
async function checkCutOff(
  call: Call,
  node: string,
  http: string,
  survivors: readonly string[],
): Promise<void> {
  const end = call.clock.mono() + noticeMs;
  for (;; await sleep(call.clock, pollMs)) {
    const status = await statusAt(call, http);
    const peer = status?.nodes.find(({ name, connected }) => connected && survivors.includes(name));
    if (status !== null && peer === undefined) return;
    if (call.clock.mono() < end) continue;
    if (peer === undefined) {
      throw new CarillonError(
        "bad-request",
        `Cannot recover yet: ${node} was running a moment ago, and has stopped responding. Nothing was changed. ` +
          "Repeat the command in a few seconds; try: carillon doctor",
      );
    }
    throw new CarillonError(
      "bad-request",
      `Cannot recover yet: ${node} is running and connected to ${peer.name}, so it is not lost. Nothing was changed. ` +
        "Repair the network, or stop that node if it must be removed; try: carillon doctor",
    );
  }
}

/** Null if no node responds there. */
async function statusAt(call: Call, http: string): Promise<ClusterStatus | null> {
  try {
    const url = await peerUrl(call, http, askMs);
    return await withNode(call, (node) => node.status({ timeoutMs: askMs }), [url]);
  } catch (error) {
    if (error instanceof CarillonError) return null;
    throw error;
  }
}

/** It takes a moment to detect a loss. */
async function checkCoordinators(call: Call, node: Pick<Carillon, "status">): Promise<void> {
  const { groups } = await node.status(timeoutOf(call));
  const stalled = groups.find(({ coordinator, roles }) => coordinator === null && roles.length > 0);
  if (stalled === undefined) return;
  throw new CarillonError(
    "bad-request",
    `Cannot recover: group ${stalled.name} has no coordinator, but none of its acceptors is known to be lost yet. ` +
      "Nothing was changed. Repeat the command in a few seconds, or try: carillon doctor",
  );
}

function restoreAdvice(config: ClusterConfig, { name, label }: Uncopied): string {
  const byHand =
    `If you have a backup of ${label}, add --restoring BACKUP to the command below, so that applications wait for its data.`;
  const region = regionOfGroup(config, name) ?? config.regions?.find((one) => one.name === label);
  if (region === undefined) return byHand;
  return `${byHand} In a deployment directory, one command does all steps: carillon rollout restore --region ${
    quoted(region.name)
  }`;
}

function lossText(group: Uncopied, emptied?: Emptied): string {
  const { name, label, keys } = group;
  return `Data is at risk: no other node has a copy of group ${name}. ${
    rescueOf(group, emptied)
  } if you can. Giving up ${label} loses ${
    [
      "all its logs and queues",
      ...keys.slice(0, 10).map(rangeText),
      ...keys.length > 10 ? [`${keys.length - 10} more key ranges`] : [],
    ].join(", and ")
  }. Its transactions that no other group has executed are aborted, even if they were acknowledged.`;
}

/** Throws a retryable error while commands may still wait for a group that was given up. */
async function checkGivenUp(call: Call, admin: Admin, givenUp: readonly Uncopied[]): Promise<void> {
  const config = await admin.config(timeoutOf(call));
  const pending = config.pending.find((sentence) => sentence.startsWith(givingUp));
  if (pending === undefined) return;
  // A loss may be reported late. The nodes of that group acknowledge nothing until it is recovered too.
  const { emptied } = await admin.recoveryStatus(timeoutOf(call));
  const others = uncopiedGroups(config, emptied?.nodes ?? [], emptied)
    .filter(({ name }) => givenUp.every((group) => group.name !== name));
  if (others.length > 0) {
    const holders = new Set(others.flatMap(({ holders }) => holders));
    throw new CarillonError(
      "no-quorum",
      `Cannot finish the recovery: ${pending}, and group ${others[0]!.name} is lost too. ` +
        `${rescueOf(others[0]!, emptied)}; only to continue without all its keys and logs, ` +
        `run: carillon ${recoverCommand([...holders], others.map(({ label }) => label))}`,
      { outcome: "applied", retryable: false },
    );
  }
  throw new CarillonError(
    "timeout",
    `Cannot finish the recovery yet: ${pending}. It continues in the background; try: carillon doctor`,
    { outcome: "applied", retryable: true },
  );
}

/** Whether a recovery was interrupted: the groups have a quorum again, but still list the lost nodes. */
async function isUnfinished(call: Call, admin: Admin, lost: string): Promise<boolean> {
  try {
    const { groups } = await admin.forceRecovery(namesIn(lost), timeoutOf(call));
    return groups.length > 0;
  } catch (error) {
    // One of the named nodes is reachable.
    if (error instanceof CarillonError && error.code === "bad-request") return false;
    throw error;
  }
}

function namesIn(lost: string): readonly string[] {
  return lost.split(",").map((name) => name.trim());
}

/**
 * Resolves when every group of the node has a quorum. A survivor does nothing if another one has caught up with it in
 * the meantime, so the request is repeated.
 */
async function regainQuorums(
  call: Call,
  admin: Admin,
  lost: string,
  giveUp?: readonly string[],
): Promise<void> {
  const end = call.clock.mono() + withinMs;
  let hasBegun = false;
  while (call.clock.mono() < end) {
    const { losses, silent } = await admin.recoveryStatus(timeoutOf(call));
    if (losses.length === 0) return;
    const survivors = [...new Set(losses.map(({ http }) => http))].map((url) =>
      url === "" ? undefined : [url]
    );
    try {
      // Query all survivors first, so that none refuses after another has already recovered.
      const unreachable = [...silent];
      for (const urls of survivors) {
        unreachable.push(
          ...(await withNode(call, (node) => node.admin.recoveryStatus(timeoutOf(call)), urls)).silent,
        );
      }
      checkNamed(unreachable, namesIn(lost), giveUp);
      for (const urls of survivors) {
        const { groups } = await withNode(
          call,
          (node) =>
            node.admin.forceRecovery(namesIn(lost), {
              ...timeoutOf(call),
              giveUp,
              restoring: call.text("restoring"),
            }),
          urls,
        );
        hasBegun ||= groups.length > 0;
      }
    } catch (error) {
      if (!hasBegun || !(error instanceof CarillonError) || error.outcome !== "none") throw error;
      throw partlyApplied(error, "some groups were recovered", ". Repeat the command");
    }
    await sleep(call.clock, pollMs);
  }
}

function partlyApplied(refusal: CarillonError, done: string, next: string): CarillonError {
  const reason = refusal.message.replace(". Nothing was changed", "");
  return new CarillonError(
    refusal.code,
    `Cannot finish the recovery: ${done}, but then a node refused (${reason})${next}`,
    { outcome: "unknown", facts: refusal.facts, cause: refusal },
  );
}

/** Retries, because the configuration group may have only just recovered. */
async function retry<T>(call: Call, act: () => Promise<T>): Promise<T> {
  const end = call.clock.mono() + withinMs;
  for (;;) {
    try {
      return await act();
    } catch (error) {
      if (!(error instanceof CarillonError) || !error.retryable || call.clock.mono() > end) throw error;
      await sleep(call.clock, pollMs);
    }
  }
}
