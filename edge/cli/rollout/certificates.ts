/** Gives running nodes the certificates of the directory, without a restart, and checks that they serve them. */
import { CarillonError } from "../../../core/errors.ts";
import { reworded, statementOf } from "../../../core/reasons.ts";
import { exits } from "../command.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { allOf } from "./lock.ts";
import type { Rollout } from "./rollout.ts";
import { documentIn, isDown, type Survey } from "./survey.ts";
import { complaintOf } from "./workspace.ts";

/** `issue` replaces the certificates in the directory. It also works if the nodes' certificates have expired. */
export async function renew(rollout: Rollout, issue: () => Promise<void>): Promise<void> {
  const members = ({ config }: Survey): readonly DeployNode[] =>
    rollout.records.nodes.filter(({ name }) => config?.nodes.some((node) => node.name === name) ?? true);
  // A dead machine must not let the certificates of the others expire.
  const found = await rollout.lookAlone();
  await rollout.ledger.review(rollout, found, { isQuiet: true });
  const running = members(found).filter(({ name }) => !isDown(found.seen.get(name)));
  const names = running.map(({ name }) => name).join(", ") || "no running node";
  if (!rollout.begins("issuing certificates", `issue certificates, and send them to ${names}`)) return;
  await issue();
  const failures = new Map<DeployNode, CarillonError>();
  await allOf(running.map((node) =>
    serveCertificates(rollout, [node]).catch((error: unknown) => {
      if (!(error instanceof CarillonError) || error.code === "check-failed") throw error;
      failures.set(node, error);
    })
  ));
  for (const { name } of members(found).filter((node) => !running.includes(node))) {
    rollout.say(`${name} is not running; it gets its certificate from: carillon rollout up`);
  }
  const missed = running.filter((node) => failures.has(node));
  if (missed.length === 0) return;
  const first = failures.get(missed[0]!)!;
  const others = missed.length < running.length ? "The other running nodes have theirs. " : "";
  throw reworded(first, {
    action: undefined,
    text: `Cannot give ${missed.map(({ name }) => name).join(", ")} a new certificate. ${others}${
      statementOf(first)
    }`,
  });
}

export async function serveCertificates(rollout: Rollout, nodes: readonly DeployNode[]): Promise<void> {
  await allOf(nodes.map(async (node) => {
    const { name } = node;
    const wanted = await rollout.records.serialOf(name);
    if (wanted === null) return;
    if ((await servedBy(rollout, node)).serial === wanted) return;
    if (!rollout.begins(`sending ${name} its certificate`, `send ${name} its certificate`)) return;
    await rollout.driver.sendCertificate(node);
    await rollout.until(`${name} serves its new certificate`, async () => {
      const { serial, expires, reason } = await servedBy(rollout, node);
      if (serial !== wanted) return reason ?? `it serves the one with the serial number ${serial}`;
      rollout.say(`${name} serves its new certificate, valid until ${expires}`);
      return null;
    }, node);
  }));
}

interface Served {
  readonly serial?: string;
  readonly expires?: string;
  /** Why the node's port could not be asked. */
  readonly reason?: string;
}

async function servedBy({ driver }: Rollout, node: DeployNode): Promise<Served> {
  const ran = await driver.exec(node, "carillon rollout served --ndjson");
  const said = documentIn(ran) as Served | null;
  if (said !== null && ran.code === exits.fine) return said;
  if (said !== null && ran.code === exits.unavailable) return { reason: complaintOf(ran) };
  throw new CarillonError("internal", `Cannot check the certificate of ${node.name}: ${complaintOf(ran)}`);
}
