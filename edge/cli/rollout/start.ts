/** Notices a node that cannot start, and puts it back on the files with which it has worked. */
import { CarillonError } from "../../../core/errors.ts";
import { extended, withoutNext } from "../../../core/reasons.ts";
import type { DeployNode } from "../deploy/platform.ts";
import type { Previous, Rollout } from "./rollout.ts";
import { sight } from "./survey.ts";

/** The files must be installed. `wasReady`: it must be ready again, and not only respond. */
export async function restartOrRevert(
  rollout: Rollout,
  node: DeployNode,
  { previous, wasReady }: { readonly previous: Previous | null; readonly wasReady: boolean },
): Promise<void> {
  try {
    await start(rollout, node);
    await rollout.untilReady(node, wasReady);
  } catch (error) {
    throw await reverted(rollout, error, new Map([[node, previous]]), wasReady, node);
  }
}

/** Some platforms report a crash as a failure of the command that starts the node. */
export async function start({ driver }: Rollout, node: DeployNode): Promise<void> {
  await driver.restart(node).catch(async (error: unknown) => {
    if (!(error instanceof CarillonError)) throw error;
    const { kind } = await sight(driver, node);
    const log = kind === "responds" || kind === "failed" ? null : await driver.crashOf(node);
    if (log === null) throw error;
    throw new CarillonError("config", [error.message, log].filter(Boolean).join(": "), {
      facts: { crashed: true },
    });
  });
}

/**
 * Returns the error to report, after it has put the nodes back if `error` shows that they cannot use their new files.
 * `failed`: the node of the error, which may respond for a moment between two exits.
 */
export async function reverted(
  rollout: Rollout,
  error: unknown,
  nodes: ReadonlyMap<DeployNode, Previous | null>,
  wasReady: boolean,
  failed?: DeployNode,
): Promise<unknown> {
  if (!(error instanceof CarillonError)) return error;
  const isLate = wasReady && error.code === "timeout";
  if (!isLate && !error.facts["crashed"] && !error.facts["certificate"]) return error;

  const back: DeployNode[] = [];
  try {
    for (const [node, previous] of nodes) {
      if (previous === null) continue;
      // One that responds, but is late, may be catching up.
      if ((isLate || node !== failed) && (await sight(rollout.driver, node)).kind === "responds") continue;
      if (back.length === 0) rollout.say(withoutNext(error));
      back.push(node);
      rollout.say(`putting ${node.name} back on its previous files`);
      await previous(async (unguarded) => {
        const driver = rollout.guarding(unguarded);
        await driver.prepare?.([node]);
        await driver.install(node);
        await driver.restart(node);
      });
    }
    for (const node of back) await rollout.untilReady(node, wasReady);
  } catch (failure) {
    return extended(error, {
      next: undefined,
      remark: `. The return to the previous files has failed too: ${(failure as Error).message}`,
    });
  }
  if (back.length === 0) return error;
  const outcomes = back.map(({ name }) =>
    `${name} is back on its previous files, and ${wasReady ? "is ready" : "responds"}`
  );
  return extended(error, {
    next: undefined,
    remark: `. ${outcomes.join(". ")}. Correct the files in the directory first${
      isLate ? ", or give it more time with --wait" : ""
    }`,
  });
}
