/** carillon recover: says what is lost, and restores a quorum after most acceptors of a group are permanently lost. */
import { CarillonError, restated } from "../../../core/errors.ts";
import { errorFrom, extended, partsOf, reworded } from "../../../core/reasons.ts";
import { policies, retry } from "../../../services/call/retry.ts";
import type { Admin, ClusterConfig, RecoveryResult, RecoveryStatus } from "../../admin/api.ts";
import { repairCommand } from "../../cluster/check/report.ts";
import { quote, quoted } from "../../cluster/document/refusals.ts";
import {
  diagnose,
  type Diagnosis,
  firstSteps,
  noCoordinator,
  noResponse,
  twoHistories,
} from "../../cluster/recovery/diagnosis.ts";
import { type Evidence, planOf } from "../../cluster/recovery/evidence.ts";
import { refusalFor } from "../../cluster/recovery/objections.ts";
import { proposalOf, proposing } from "../../cluster/recovery/proposal.ts";
import {
  checkNamed,
  checkSurvivors,
  recoverCommand,
  refuseReachable,
  refuseRecovery,
  rescueOf,
  type Uncopied,
  uncopiedGroups,
} from "../../cluster/recovery/recovery.ts";
import { sleep } from "../../util/timer.ts";
import { type Call, exits, UsageError } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { interruptible } from "../io/interruptible.ts";
import { isSilence } from "../no_response.ts";
import { warnOfPolicies } from "./cluster.ts";
import { examine } from "./recover/examine.ts";
import {
  at,
  noteDiagnosis,
  notePlan,
  noteRestores,
  noteResult,
  noteUnchecked,
  showLosses,
} from "./recover/notes.ts";

type Step = "force" | "finish" | "give-up";

const pollMs = 300;
const withinMs = 60_000;

export function recover(call: Call): Promise<number> {
  return (call.on("repair") ? repair(call) : recoverLost(call)).catch((error) => {
    if (!(error instanceof CarillonError)) throw error;
    const { code, outcome, retryable, facts } = error;
    const proposal = proposalOf(error);
    if (proposal !== undefined) {
      throw proposing(code, { ...proposal, next: completed(call, proposal.next) }, {
        outcome,
        retryable,
        facts,
      });
    }
    const { next, note } = partsOf(error);
    throw next === undefined ? error : reworded(error, { next: completed(call, next), note });
  });
}

/** A node does not know the address at which it was reached. Without `--restoring`, a give-up would open the empty group. */
function completed(call: Call, command: string): string {
  const words = command.split(" ");
  if (!["recover", "doctor", "nodes"].includes(words[1]!) || words.includes("--url")) return command;
  const backup = words.includes("--give-up") ? call.text("restoring") : undefined;
  const closed = backup === undefined ? command : `${command} --restoring ${quoted(backup)}`;
  return call.text("url") === undefined ? closed : at(call, closed);
}

function recoverLost(call: Call): Promise<number> {
  return withNode(call, async (node) => {
    const { admin } = node;
    const lost = namesIn(call, "lose");
    const giveUp = namesIn(call, "give-up");
    if (call.text("restoring") !== undefined && giveUp === undefined) {
      call.fail("--restoring needs --give-up");
    }
    const config = await admin.config(timeoutOf(call)).catch(async (error) => {
      if (!isSilence(error)) throw error;
      throw await diagnosed(call, extended(error, { remark: `. ${firstSteps["no-response"]}` }), noResponse);
    });
    const evidence = await examine(call, node, config, lost ?? []);
    const { missing, running, objection } = evidence;
    const diagnosis = diagnose(evidence);
    if (lost === undefined && diagnosis.kind === "removed-node") {
      const remark = `. Nothing was changed. ${firstSteps[diagnosis.kind]}`;
      throw await diagnosed(
        call,
        errorFrom("bad-request", { action: "recover", text: diagnosis.text, remark }),
        diagnosis,
      );
    }
    if (objection !== null) throw await diagnosed(call, refusalFor(objection), diagnosis);
    const plan = planOf(evidence);
    if (
      plan === null && !(lost !== undefined && (call.on("force") || await isUnfinished(call, admin, lost)))
    ) {
      throw await nothingToRecover(call, admin, evidence);
    }
    for (const name of running) {
      await call.output.note(`${name} is running, but the cluster cannot reach it. A recovery removes it.`);
    }
    await showLosses(call, evidence, located(call, diagnosis));
    if (lost === undefined) {
      await noteDiagnosis(call, diagnosis);
      await notePlan(call, evidence, plan!);
      return exits.precondition;
    }
    checkLost(lost, config, missing);
    const lacksCopies = plan !== null && plan.uncopied.length > 0;
    if (lacksCopies) checkNamed(missing.silent, lost, giveUp);
    const givenUp = lacksCopies || giveUp !== undefined
      ? checkSurvivors(config, lost, giveUp, missing.emptied)
      : [];
    const result = await interruptible(
      call,
      "the recovery",
      () => carryOut(call, admin, evidence, lost, givenUp),
      "",
      `carillon ${recoverCommand(lost, giveUp ?? [])}`,
    );
    await noteResult(call, evidence, lost, result);
    // The recovery has succeeded, even if the node now stops responding.
    const after = await admin.config(timeoutOf(call)).catch(() => result);
    await warnOfPolicies(call, after, config);
    await noteRestores(call, config, after);
    return exits.fine;
  });
}

async function carryOut(
  call: Call,
  admin: Admin,
  { config, missing }: Evidence,
  lost: readonly string[],
  givenUp: readonly Uncopied[],
): Promise<RecoveryResult> {
  const options = { ...timeoutOf(call), giveUp: namesIn(call, "give-up"), restoring: call.text("restoring") };
  await regainQuorums(call, admin, lost, options.giveUp);
  const result = await persistently(call, () => admin.finishRecovery(lost, options)).catch(async (error) => {
    if (!(error instanceof CarillonError)) throw error;
    // The error may be that of a retry, at a node that has restarted since it applied the request.
    const now = await admin.config(timeoutOf(call)).catch(() => null);
    if (now !== null) await noteRestores(call, config, now);
    if (error.outcome === "applied" || missing.losses.length === 0 && now?.version === config.version) {
      throw error;
    }
    if (error.outcome === "unknown" && error.code !== "bad-request") throw error;
    throw partlyApplied(error, "finish", "it may have been applied");
  });
  if (givenUp.length === 0) return result;
  await persistently(call, () => checkGivenUp(call, admin, givenUp)).catch(async (error) => {
    await noteRestores(call, config, result);
    if (!(error instanceof CarillonError) || error.outcome === "applied") throw error;
    throw reworded(error, {
      action: "confirm the end of the recovery",
      remark: `. The cluster has given up ${givenUp.map(({ name }) => name).join(", ")}, and continues`,
      next: "carillon doctor",
    }, { outcome: "applied", retryable: false });
  });
  return result;
}

async function nothingToRecover(call: Call, admin: Admin, evidence: Evidence): Promise<CarillonError> {
  const split = twoHistories(evidence);
  if (split !== null) {
    const [subject] = split.groups;
    const text = `group ${subject} is served on both sides of a partition`;
    const remark = ". Nothing was changed. Choose one side, as the diagnosis says";
    return await diagnosed(
      call,
      errorFrom("bad-request", { kind: "has-quorum", subject, action: "recover", text, remark }),
      split,
    );
  }
  const stalled = noCoordinator(evidence);
  // An earlier recovery may have been interrupted before its repair, or have had none.
  const damage = stalled === null ? (await admin.check(timeoutOf(call))).findings : [];
  const diagnosis = diagnose(evidence, damage);
  const step = firstSteps[diagnosis.kind];
  const reason = stalled !== null
    ? {
      kind: "no-coordinator" as const,
      text: stalled.text,
      remark: `. Nothing was changed. ${step ?? "Repeat the command in a few seconds"}`,
    }
    : damage.length > 0
    ? {
      kind: "damaged" as const,
      text: `every group has a quorum, but the cluster is damaged. ${damage[0]!.message}`,
      remark: ". Nothing was changed",
      next: at(call, damage[0]!.command),
    }
    : !["none", "lost-minority"].includes(diagnosis.kind)
    ? {
      kind: "nothing-lost" as const,
      text: "every group has a quorum, so there is nothing to force",
      remark: `. Nothing was changed${step === undefined ? "" : `. ${step}`}`,
    }
    : {
      kind: "nothing-lost" as const,
      text: "every group has a quorum, so nothing is lost",
      remark: `. To remove a node, run: ${
        completed(call, "carillon nodes remove NODE")
      }. Nothing was changed`,
    };
  const { next } = located(call, diagnosis);
  return await diagnosed(call, errorFrom("bad-request", { action: "recover", next, ...reason }), diagnosis);
}

/** Prints the diagnosis, and adds it to the error for `--json`. */
async function diagnosed(call: Call, error: CarillonError, diagnosis: Diagnosis): Promise<CarillonError> {
  await noteDiagnosis(call, diagnosis);
  return restated(error, error.message, { facts: { diagnosis: located(call, diagnosis) } });
}

function located(call: Call, diagnosis: Diagnosis): Diagnosis {
  return diagnosis.next === undefined ? diagnosis : { ...diagnosis, next: at(call, diagnosis.next) };
}

/** Refuses a mistaken name before another refusal can repeat it in its command. */
function checkLost(lost: readonly string[], { nodes }: ClusterConfig, status: RecoveryStatus): void {
  const { losses, silent, emptied, forced, removed } = status;
  const next = "carillon recover";
  const unknown = removed &&
    lost.find((name) => name !== "" && !removed.includes(name) && nodes.every((node) => node.name !== name));
  if (unknown !== undefined) {
    refuseRecovery({
      kind: "unknown-node",
      subject: unknown,
      text: `there is no node ${quote(unknown)}`,
      next,
    });
  }
  const missing = [...silent, ...emptied?.nodes ?? [], ...losses.flatMap((loss) => loss.missing)];
  const live = nodes.find(({ name, state }) =>
    lost.includes(name) && !missing.includes(name) && state !== "invited"
  );
  // A wiped node looks healthy once its groups are forced.
  const mayBeRepeat = (forced !== undefined || removed === undefined) &&
    silent.every((name) => lost.includes(name));
  if (live !== undefined && !mayBeRepeat) refuseReachable([live.name], { next });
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
    const run = () => persistently(call, () => admin.repair(timeoutOf(call)));
    const report = await interruptible(call, "the repair", run, "", at(call, repairCommand));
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

/** Throws a retryable error while commands may still wait for a group that was given up. */
async function checkGivenUp(call: Call, admin: Admin, givenUp: readonly Uncopied[]): Promise<void> {
  const afterwards = (error: unknown): never => {
    throw error instanceof CarillonError ? partlyApplied(error, "give-up", "the give-up was applied") : error;
  };
  const config = await admin.config(timeoutOf(call)).catch(afterwards);
  const pending = config.pendingReasons.find(({ kind }) => kind === "giving-up")?.text;
  if (pending === undefined) return;
  // A loss may be reported late. The nodes of that group acknowledge nothing until it is recovered too.
  const { losses, emptied } = await admin.recoveryStatus(timeoutOf(call)).catch(afterwards);
  const others = uncopiedGroups(config, emptied?.nodes ?? [], emptied)
    .filter(({ name }) => givenUp.every((group) => group.name !== name));
  const stopped = losses.filter(({ group, missing }) =>
    missing.every((name) => emptied?.nodes.includes(name)) && givenUp.every(({ name }) => name !== group)
  );
  const wiped = [...new Set(stopped.flatMap(({ missing }) => missing))];
  if (others.length > 0) {
    const holders = new Set([...others.flatMap(({ holders }) => holders), ...wiped]);
    throw proposing("no-quorum", {
      kind: "no-copy",
      subject: others[0]!.name,
      action: "finish the recovery",
      text: `${pending}, and group ${others[0]!.name} is lost too`,
      condition: `. ${rescueOf(others[0]!, emptied)}; only to continue without all its keys and logs`,
      next: `carillon ${recoverCommand([...holders], others.map(({ label }) => label))}`,
    }, { outcome: "applied", retryable: false });
  }
  if (stopped.length > 0) {
    throw proposing("no-quorum", {
      kind: "unnamed-node",
      subject: wiped[0]!,
      action: "finish the recovery",
      text: `${pending}, and the quorum of group ${
        stopped[0]!.group || config.configurationGroup?.name
      } is lost too`,
      condition: `. Restore the data directories of ${
        wiped.join(", ")
      }; only to continue without their last writes`,
      next: `carillon ${recoverCommand(wiped, [])}`,
    }, { outcome: "applied", retryable: false });
  }
  throw errorFrom("timeout", {
    kind: "giving-up",
    action: "finish the recovery yet",
    text: pending,
    remark: ". It continues in the background",
    next: "carillon doctor",
  }, { outcome: "applied", retryable: true });
}

/** Whether a recovery was interrupted: the groups have a quorum again, but still list the lost nodes. */
async function isUnfinished(call: Call, admin: Admin, lost: readonly string[]): Promise<boolean> {
  try {
    const { groups } = await admin.forceRecovery(lost, timeoutOf(call));
    return groups.length > 0;
  } catch (error) {
    // One of the named nodes is reachable.
    if (error instanceof CarillonError && error.code === "bad-request") return false;
    throw error;
  }
}

function namesIn(call: Call, flag: "lose" | "give-up"): readonly string[] | undefined {
  return call.text(flag)?.split(",").map((name) => name.trim());
}

/**
 * Resolves when every group of the node has a quorum. A survivor does nothing if another one has caught up with it in
 * the meantime, so the request is repeated.
 */
async function regainQuorums(
  call: Call,
  admin: Admin,
  lost: readonly string[],
  giveUp?: readonly string[],
): Promise<void> {
  const end = call.clock.mono() + withinMs;
  let hasBegun = false;
  const noted = new Set<unknown>();
  while (call.clock.mono() < end) {
    try {
      const { losses, silent } = await admin.recoveryStatus(timeoutOf(call));
      if (losses.length === 0) return;
      const survivors = [...new Set(losses.map(({ http }) => http))].map((url) =>
        url === "" ? undefined : [url]
      );
      // Query all survivors first, so that none refuses after another has already recovered.
      const unreachable = [...silent];
      for (const urls of survivors) {
        unreachable.push(
          ...(await withNode(call, (node) => node.admin.recoveryStatus(timeoutOf(call)), urls)).silent,
        );
      }
      checkNamed(unreachable, lost, giveUp);
      for (const urls of survivors) {
        const { groups } = await withNode(
          call,
          (node) =>
            node.admin.forceRecovery(lost, {
              ...timeoutOf(call),
              giveUp,
              restoring: call.text("restoring"),
            }),
          urls,
        );
        hasBegun ||= groups.length > 0;
      }
    } catch (error) {
      if (error instanceof CarillonError && "awaited" in error.facts && call.clock.mono() < end) {
        if (!noted.has(error.facts["awaited"])) await call.output.note(`Waiting: ${partsOf(error).text}.`);
        noted.add(error.facts["awaited"]);
        continue;
      }
      // The group serves already, and only the end of the recovery stops such writes.
      if (error instanceof CarillonError && "incomplete" in error.facts) {
        await call.output.note(`Warning: ${partsOf(error).text}. The repair will look for such writes.`);
        hasBegun = true;
        continue;
      }
      if (!hasBegun || !(error instanceof CarillonError) || error.outcome !== "none") throw error;
      throw partlyApplied(error, "force", "some groups were recovered");
    }
    await sleep(call.clock, pollMs);
  }
}

/** The error of a later step, without its claim that nothing was changed. */
function partlyApplied(error: CarillonError, after: Step, done: string): CarillonError {
  const { code, facts } = error;
  const proposal = proposalOf(error);
  const { kind, action = "recover", text: cause } = proposal ?? partsOf(error);
  const what = code === "bad-request" ? "a node refused" : "a step failed";
  const parts = {
    action: "finish the recovery",
    text: `${done}, but then ${what} (Cannot ${action}: ${cause})`,
  };
  const details = { outcome: "unknown", facts: { ...facts, after }, cause: error } as const;
  return proposal === undefined
    ? errorFrom(code, { ...parts, kind, next: "carillon doctor" }, details)
    : proposing(
      code,
      { ...proposal, ...parts, condition: ". That loss may be temporary; only if it is not" },
      details,
    );
}

/** Retries, because the configuration group may have only just recovered. */
function persistently<T>(call: Call, act: () => Promise<T>): Promise<T> {
  const end = call.clock.mono() + withinMs;
  return retry(call.runtime, policies.call, act, {
    givesUp: ({ retryable }) => !retryable || call.clock.mono() > end,
  });
}
