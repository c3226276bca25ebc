/** Restores the tokens and issuers of a backup, and names each that it does not. */
import { CarillonError } from "../../../core/errors.ts";
import { extended } from "../../../core/reasons.ts";
import type { Admin, Credential } from "../../admin/api.ts";
import type { Settings } from "../../backups/file/layout.ts";
import { retriesOn } from "../../backups/restore/retry.ts";
import { auditPageMax } from "../../security/credentials/audit_record.ts";
import { count } from "../../util/units.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";

export type CredentialsMode = "add" | "replace" | "skip";

export interface CredentialsResult {
  readonly restored: readonly string[];
  readonly skipped: readonly { readonly name: string; readonly why: string }[];
}

export const noCredentials: string =
  "! This backup has no credentials, because the node could not read them. A restore brings back no tokens or issuers";

const refusals: readonly string[] = ["bad-request", "forbidden", "too-large"];

/** Whether the audit trail shows that one of these was revoked here. A cluster may have lost only its data. */
export async function hasRevoked(call: Call, admin: Admin, saved: readonly Credential[]): Promise<boolean> {
  const names = new Set(saved.map(({ name }) => name));
  let before: string | undefined;
  for (;;) {
    const options = { ...timeoutOf(call), limit: auditPageMax, before };
    const { records } = await retriesOn(call.runtime)(() => admin.audit(options)).catch((error: unknown) => {
      // Then the credentials are refused too, and named.
      if (error instanceof CarillonError && refusals.includes(error.code)) return { records: [] };
      throw error;
    });
    const isRevoked = records.some(({ action, target, outcome }) =>
      action === "revokeCredential" && names.has(target) && outcome !== "none"
    );
    if (isRevoked || records.length < auditPageMax) return isRevoked;
    before = records.at(-1)!.id;
  }
}

/** Whether the cluster has none of these, and has revoked none. */
export async function neverHad(call: Call, admin: Admin, saved: readonly Credential[]): Promise<boolean> {
  try {
    const { credentials } = await admin.credentials(timeoutOf(call));
    const isKnown = saved.some(({ name }) => credentials.some((one) => one.name === name));
    return !isKnown && !await hasRevoked(call, admin, saved);
  } catch (error) {
    // The restore then names those that it leaves out.
    if (error instanceof CarillonError && error.code !== "cancelled") return false;
    throw error;
  }
}

/** `report` changes nothing, and names those that the cluster lacks. Returns undefined if there is nothing to tell. */
export async function restoreCredentials(
  call: Call,
  admin: Admin,
  { layout, credentials: saved }: Settings,
  mode: CredentialsMode | "report",
): Promise<CredentialsResult | undefined> {
  if (mode === "skip" || saved?.length === 0) return undefined;
  if (saved === undefined) {
    if (layout !== undefined) await call.output.note(noCredentials);
    else if (mode !== "report") await call.output.note("! This backup has no credentials");
    return undefined;
  }
  const retry = retriesOn(call.runtime);
  const reasons = new Map<Credential, string>();
  let wanted = saved;
  try {
    // A report must not fail a restore because the configuration group has no quorum.
    const listing = { ...timeoutOf(call), local: mode === "report" };
    const { credentials: stored, configured } = await retry(() => admin.credentials(listing));
    const known = new Set([...stored, ...configured].map(canonical));
    wanted = saved.filter((one) => !known.has(canonical(one))).filter((one) => {
      const why = obstacle(one, stored, configured, mode);
      if (why !== null) reasons.set(one, why);
      return why === null;
    });
    const existing = mode === "replace" ? "replace" : "keep";
    const options = { ...timeoutOf(call), existing, dryRun: call.on("dry-run") } as const;
    // They were accepted once. Nodes of 0.5.0 neither ask for `insist` nor know it.
    const insisting = (error: unknown): Promise<unknown> =>
      error instanceof CarillonError && error.facts["option"] === "insist"
        ? admin.importCredentials(wanted, { ...options, insist: true })
        : Promise.reject(error);
    if (wanted.length > 0) await retry(() => admin.importCredentials(wanted, options).catch(insisting));
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    if (!refusals.includes(error.code)) {
      throw extended(error, { remark: "; the data was restored, but the credentials may not be" }, {
        outcome: "unknown",
      });
    }
    for (const one of wanted) reasons.set(one, error.message);
    wanted = [];
  }
  const skipped = Array.from(reasons, ([{ name }, why]) => ({ name, why }));
  const restored = wanted.map(({ name }) => name);
  if (restored.length > 0) {
    const done = `${call.on("dry-run") ? "would restore" : "restored"} ${count(wanted.length, "credential")}`;
    await call.output.note(
      `${done}: ${restored.join(", ")}; revoke again any that was revoked after the backup`,
    );
  }
  for (const why of new Set(reasons.values())) {
    const names = skipped.filter((one) => one.why === why).map(({ name }) => name);
    await call.output.note(
      `! ${names.length === 1 ? "Credential" : "Credentials"} ${names.join(", ")} not restored: ${why}`,
    );
  }
  return wanted.length + skipped.length === 0 ? undefined : { restored, skipped };
}

/** Why a credential that the cluster does not have in this form stays out; null if nothing speaks against it. */
function obstacle(
  { name, hash, issuer }: Credential,
  stored: readonly Credential[],
  configured: readonly Credential[],
  mode: CredentialsMode | "report",
): string | null {
  if (configured.some((one) => one.name === name)) {
    return "the node's configuration file has another of this name";
  }
  const twin = [...stored, ...configured].find((one) =>
    one.name !== name &&
    (issuer === undefined
      ? one.hash === hash
      : one.issuer?.iss === issuer.iss && one.issuer.aud === issuer.aud)
  );
  if (twin !== undefined) return `the cluster has it as ${twin.name}`;
  if (stored.some((one) => one.name === name)) {
    return mode === "replace"
      ? null
      : "the cluster has another of this name; --credentials replace overwrites it";
  }
  return mode === "report"
    ? "the cluster is in use, and may have revoked it; --credentials add restores it"
    : null;
}

/** JSON with sorted fields, since the two sides have passed through different encodings. */
function canonical(credential: Credential): string {
  return JSON.stringify(
    credential,
    (_, value: unknown) =>
      typeof value === "object" && value !== null && !Array.isArray(value)
        ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => a < b ? -1 : 1))
        : value,
  );
}
