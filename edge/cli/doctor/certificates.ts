/** Findings about the expiry of the nodes' TLS certificates, each of which ends with the first of its chain, and of CAs. */
import { factsIn, issuerExpiry } from "../../security/tls/validity.ts";
import { count } from "../../util/units.ts";
import { type Finding, fine, type Report, warning, wrong } from "./findings.ts";

const dayMs = 86_400_000;
/** certbot and cert-manager renew a 90-day certificate with 30 days left, so by now they have failed. */
const soonMs = 14 * dayMs;

export function certificateFindings(
  reports: readonly Pick<Report, "name" | "certificateExpiresAtMs">[],
  nowMs: number,
): Finding[] {
  const served = reports
    .flatMap(({ name, certificateExpiresAtMs: at = null }) => at === null ? [] : [{ name, at }])
    .toSorted((a, b) => a.at - b.at);
  const text = ({ name, at }: (typeof served)[number]): string =>
    `the certificate of ${name} ${expiryText(at, nowMs)}`;
  const due = served.filter(({ at }) => at - nowMs < soonMs).map((one) =>
    (one.at <= nowMs ? wrong : warning)(
      "tls",
      text(one),
      `this is the first expiry in its chain; replace the files of tls.cert and tls.key, which the node reloads; with a private CA: carillon cert ${one.name}`,
    )
  );
  if (due.length > 0 || served.length === 0) return due;
  return [fine("tls", `${text(served[0]!)}${served.length > 1 ? `, as the first of ${served.length}` : ""}`)];
}

export function caExpiriesIn(metrics: string): NonNullable<Report["caExpiries"]> {
  const samples = metrics.matchAll(
    /^carillon_tls_ca_expiry_timestamp_seconds\{setting="([\w.]+)"\} (\S+)$/gm,
  );
  return Array.from(samples, ([, setting, seconds]) => [setting!, Number(seconds) * 1_000]);
}

/** `trusted`: the CAs of this command, in PEM. A chain rarely includes its root. */
export function authorityFindings(
  reports: readonly Pick<Report, "name" | "caExpiries">[],
  trusted: string | undefined,
  nowMs: number,
): Finding[] {
  const all = reports.flatMap(({ name, caExpiries = [] }) =>
    caExpiries.map(([setting, at]) => ({ what: `a CA in ${setting} of ${name}`, at }))
  );
  if (trusted !== undefined) {
    all.push({ what: "the CA that this command trusts", at: issuerExpiry(factsIn(trusted)) });
  }
  return all.filter(({ at }) => at - nowMs < soonMs).map(({ what, at }) =>
    (at <= nowMs ? wrong : warning)(
      "tls",
      `${what} ${expiryText(at, nowMs)}`,
      "replace the CA and the certificates that it has issued; nodes read tls.ca only when they start",
    )
  );
}

function expiryText(atMs: number, nowMs: number): string {
  const date = new Date(atMs).toISOString().replace(".000", "");
  if (atMs <= nowMs) return `expired at ${date}`;
  const days = Math.floor((atMs - nowMs) / dayMs);
  return `expires at ${date}, in ${days === 0 ? "less than a day" : count(days, "day")}`;
}
